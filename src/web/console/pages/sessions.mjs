// Sessions, in pages of the server: which there are, and what each selects; close them.

import { article, bar, button, clock, facts, field, fill, h, into, problemText, span } from '../parts/dom.mjs';
import { ask } from '../parts/dialog.mjs';
import { lags, lagText, sessionOf } from '../parts/lags.mjs';
import { address, change } from '../parts/route.mjs';
import { table } from '../parts/table.mjs';
import { usage } from '../parts/usage.mjs';

const REFRESH_MS = 5000;
/** Sessions that one command may name. */
const COMMAND_SESSIONS_MAX = 1000;
const TOO_EXPENSIVE = 321;

/** @type {MakePage} */
export function sessions({ read, command, me }) {
  const [problem, detail, first, last] = [problemText(), h('section', { class: 'detail' }), h('a', 'First page'), h('a', 'Next page')];
  const filter = h('input', { type: 'search', placeholder: 'all, or: $Principal is "ann"' });
  /** @type {Params} */
  let parameters = {};
  /** @type {Lags | undefined} */
  let measured;
  /** @type {Answer.Listed[]} */
  let shown = [];

  /** @param {Answer.Listed} one */
  const started = ({ info }) => Number(info.properties.$StartTime);
  /** A node that lists only its slowest sessions says nothing about the others. @param {Answer.Listed} one */
  const lagOf = ({ info, connected }) =>
    (connected ? measured?.behind.get(info.session) ?? (measured?.complete.has(info.node) ? { entries: 0 } : undefined) : undefined);
  /** @param {Answer.Listed} one */
  function behind(one) {
    const lag = lagOf(one);
    return lag && (lag.entries ? lagText(lag) : 'none');
  }

  /** @param {Answer.Listed} one */
  const who = ({ info }) => info.principal || '(anonymous)';
  /** @type {Table<Answer.Listed>} */
  const list = table('Sessions', [
    ['Session', (one) => one.info.session, { href: (one) => address('sessions', { ...parameters, id: one.info.session }) }],
    ['Principal', who],
    ['Client identifier', (one) => one.info.properties.$ClientId],
    ['Address', (one) => one.info.properties.$ClientIP],
    ['Node', (one) => one.info.node],
    ['State', (one) => (one.connected ? 'connected' : 'disconnected'), { mark: (one) => one.connected && 'good' }],
    ['Age', (one) => span(Date.now() - started(one)), { value: (one) => Date.now() - started(one) || 0 }],
    ['Lag', behind, { value: (one) => lagOf(one)?.entries }],
    ['Selections', 'selections', { value: (one) => one.selections }],
    ['Client', (one) => one.info.properties.$Client],
    ['Roles', (one) => one.info.roles.join(' ')],
  ], { key: (one) => one.info.session, mark: (one) => !one.connected && 'away' });

  /** @param {string} [after] */
  const page = (after) => read({ sessions: { after, filter: parameters.filter || undefined } });

  const load = () => page(parameters.after).then(({ sessions: found, next }) => {
    shown = found;
    list.show(found);
    // A member that is away delays this answer, and a node of an earlier version refuses the read.
    lags(read).catch(() => undefined).then((now) => {
      measured = now;
      list.show(shown);
    });
    fill(problem);
    first.hidden = !parameters.after;
    last.hidden = !next;
    first.href = address('sessions', { filter: parameters.filter });
    last.href = address('sessions', { filter: parameters.filter, after: next });
  }).catch(into(problem));

  /** One session with its properties and selections. @param {string} [id] */
  async function open(id) {
    fill(detail);
    if (!id) return;
    const one = await sessionOf(read, id);
    if (parameters.id !== id) return;
    if (!one) throw new Error(`${id} has ended.`);
    const wrong = problemText();
    fill(detail, h('h2', id),
      facts([['Principal', who(one)], ['Node', one.info.node], ['Opened', started(one) ? clock(started(one)) : undefined],
        ['Reconnect timeout', `${one.reconnect_timeout_ms / 1000} s`], ['Roles', one.info.roles.join(', ')]]),
      facts(Object.entries(one.info.properties)), h('p', `Selections: ${one.selections}`),
      h('ul', (one.selected ?? []).map(({ select, selector, scope }) => h('li', !select && 'not ', h('code', selector), scope && ` (${scope})`))),
      h('div', { class: 'bar' }, button('Close …', () => close([id]), wrong)), wrong);
    detail.scrollIntoView({ block: 'nearest' });
  }

  /** All that the filter matches, but not the session of this page. */
  async function all() {
    const found = [];
    for (let after; ;) {
      const { sessions: some, next } = await page(after);
      found.push(...some.map((one) => one.info.session));
      if (!next) return found.filter((id) => id !== me().session);
      after = next;
    }
  }

  const text = h('p', 'Their clients are disconnected and cannot resume them.');
  /** @param {string[]} ids */
  const close = (ids) => ask(`Close ${ids.length} ${ids.length === 1 ? 'session' : 'sessions'}`, text, 'Close', async () => {
    for (let at = 0, size = COMMAND_SESSIONS_MAX; at < ids.length;) {
      try {
        await command({ control_sessions: { sessions: ids.slice(at, at + size), control: 'close' } });
        at += size;
      } catch (error) {
        if (/** @type {Failure} */ (error).code !== TOO_EXPENSIVE || size === 1) throw error;
        size >>= 1;
      }
    }
    load();
    await open(parameters.id).catch(into(detail));
  }, ids.length > 1 && String(ids.length));

  const timer = setInterval(load, REFRESH_MS);
  return {
    element: article('Sessions', bar(() => change({ filter: filter.value, after: '' }), field('Filter', filter), h('button', 'Show'),
      button('Largest users', async () => fill(detail, usage((await read('usage')).json)), problem),
      button('Close all of these …', async () => close(await all()), problem)), problem,
    detail, list.element, first, ' ', last),
    update(now) {
      parameters = now;
      filter.value = now.filter ?? '';
      load();
      open(now.id).catch(into(detail));
    },
    close: () => clearInterval(timer),
  };
}
