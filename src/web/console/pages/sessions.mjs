// The search for sessions and for recent disconnections. `session.mjs` shows one session.

import { article, bar, button, field, fill, h, into, problemText, span } from '../parts/dom.mjs';
import { ask } from '../parts/dialog.mjs';
import { lags, lagText } from '../parts/lags.mjs';
import { address, change } from '../parts/route.mjs';
import { table } from '../parts/table.mjs';
import { usage } from '../parts/usage.mjs';
import { disconnections } from './disconnections.mjs';
import { session } from './session.mjs';

const REFRESH_MS = 5000;
/** A search that has read many pages of a large fleet rests so many times as long before it is refreshed. */
const REST_PER_SEARCH = 10;
/** Sessions that one command may name. */
const COMMAND_SESSIONS_MAX = 1000;
/** A search reads further pages of the server until it has found this many sessions. */
const FOUND_MIN = 100;
const TOO_EXPENSIVE = 321;

/** @type {MakePage} */
export function sessions({ read, command, me }) {
  const [problem, detail, first, last] = [problemText(), h('section', { class: 'detail' }), h('a', 'First page'), h('a', 'Next page')];
  const search = h('input', { type: 'search', placeholder: 'Client identifier, principal, address or property' });
  const filter = h('input', { type: 'search', placeholder: 'all, or: $Principal is "ann"' });
  /** @type {Params} */
  let parameters = {};
  /** @type {Lags | undefined} */
  let measured;
  /** @type {Answer.Listed[]} */
  let shown = [];
  /** @type {ReturnType<typeof session> | undefined} */
  let opened;
  let loads = 0;
  let restsUntil = 0;
  const past = disconnections(read);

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
    ['Principal', who, { mark: () => 'wrap' }],
    ['Client identifier', (one) => one.info.properties.$ClientId, { mark: () => 'wrap' }],
    ['Address', (one) => one.info.properties.$ClientIP],
    ['Node', (one) => one.info.node],
    ['State', (one) => (one.connected ? 'connected' : 'disconnected'), { mark: (one) => one.connected && 'good' }],
    ['Age', (one) => span(Date.now() - started(one)), { value: (one) => Date.now() - started(one) || 0 }],
    ['Lag', behind, { value: (one) => lagOf(one)?.entries }],
    ['Selections', 'selections', { value: (one) => one.selections }],
    ['Roles', (one) => one.info.roles.join(', '), { mark: () => 'wrap' }],
  ], { key: (one) => one.info.session, mark: (one) => !one.connected && 'away' });

  /** @param {Params} wanted @param {string} [after] */
  function page(wanted, after) {
    const range = { after, filter: wanted.filter || undefined };
    return wanted.text ? read({ find_sessions: { text: wanted.text, page: range } }) : read({ sessions: range });
  }

  /** @param {Params} wanted */
  async function find(wanted) {
    const found = [];
    let next = wanted.after;
    do {
      const answer = await page(wanted, next);
      if (wanted !== parameters) return;
      found.push(...answer.sessions);
      ({ next } = answer);
    } while (next && found.length < FOUND_MIN);
    shown = found;
    list.show(found, 'No session matches.');
    // A member that is away delays this answer, and a node of an earlier version refuses the read.
    lags(read).catch(() => undefined).then((now) => {
      measured = now;
      list.show(shown, 'No session matches.');
    });
    fill(problem);
    first.hidden = !parameters.after;
    last.hidden = !next;
    first.href = address('sessions', { ...wanted, after: '' });
    last.href = address('sessions', { ...wanted, after: next });
  }

  async function load() {
    if (opened) return;
    loads += 1;
    const began = Date.now();
    await Promise.all([find(parameters).catch(into(problem)), past.show(parameters.text ?? '')]);
    restsUntil = began + REST_PER_SEARCH * (Date.now() - began);
    loads -= 1;
  }

  /** All that the search and the filter match, but not the session of this page. @param {Params} wanted */
  async function all(wanted) {
    const found = [];
    for (let after; ;) {
      const { sessions: some, next } = await page(wanted, after);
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
  }, ids.length > 1 && String(ids.length));

  const back = h('a', 'Back to the list');
  const single = h('div');
  const overview = h('div',
    bar(() => change({ text: search.value.trim(), filter: filter.value, after: '' }), field('Search', search), field('Filter', filter), h('button', 'Show'),
      button('Largest users', async () => fill(detail, usage((await read('usage')).json)), problem),
      button('Close all of these …', async () => close(await all(parameters)), problem, 'danger')),
    problem, detail, list.element, first, ' ', last, past.element);

  /** @param {Params} wanted */
  function open({ id, topic = '' }) {
    if (id !== opened?.id) {
      opened?.close();
      opened = id ? session(read, id, () => close([id])) : undefined;
      overview.hidden = Boolean(opened);
      fill(single, opened && [back, opened.element]);
      (opened ? back : search).focus();
    }
    opened?.check(topic);
  }

  const timer = setInterval(() => loads || document.hidden || Date.now() < restsUntil || load(), REFRESH_MS);
  return {
    element: article('Sessions', overview, single),
    update(now) {
      parameters = now;
      search.value = now.text ?? '';
      filter.value = now.filter ?? '';
      back.href = address('sessions', { ...now, id: '', topic: '' });
      fill(detail);
      open(now);
      load();
    },
    close() {
      clearInterval(timer);
      opened?.close();
    },
  };
}
