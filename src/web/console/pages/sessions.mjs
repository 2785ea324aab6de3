// The search for sessions and for recent disconnections. `session.mjs` shows one session.

import { act, ask } from '../parts/changes.mjs';
import { article, bar, count, counted, field, fill, h, problemText, span, toggle } from '../parts/dom.mjs';
import { findSessions, lags, lagText } from '../parts/lags.mjs';
import { live } from '../parts/live.mjs';
import { address, change } from '../parts/route.mjs';
import { table } from '../parts/table.mjs';
import { usage } from '../parts/usage.mjs';
import { disconnections } from './disconnections.mjs';
import { session } from './session.mjs';

const REFRESH_MS = 5000;
/** Sessions that one command may name. */
const COMMAND_SESSIONS_MAX = 1000;
/** Sessions that the dialog names. */
const NAMED_MAX = 10;
const TOO_EXPENSIVE = 321;

/** @param {Answer.Listed} one */
const who = ({ info }) => info.principal || '(anonymous)';

/** Closes exactly these sessions, also if others match by then. @param {Context['command']} command @param {Answer.Listed[]} some */
function askToClose(command, some) {
  const ids = some.map(({ info }) => info.session);
  const names = some.slice(0, NAMED_MAX).map((one) => h('li', `${one.info.properties.$ClientId ?? one.info.session} of ${who(one)}`));
  const content = [h('ul', { class: 'wrap' }, names, ids.length > NAMED_MAX && h('li', `and ${count(ids.length - NAMED_MAX)} more`)),
    h('p', 'Their clients are disconnected and cannot resume them. Their subscriptions and queued messages are lost.')];
  let [at, size, closed] = [0, COMMAND_SESSIONS_MAX, 0];
  const done = () => `Closed ${counted(closed, 'session')}.`;
  async function run() {
    while (at < ids.length) {
      try {
        closed += (await command({ control_sessions: { sessions: ids.slice(at, at + size), control: 'close' } }))?.count ?? 0;
        at += size;
      } catch (caught) {
        const error = /** @type {Failure} */ (caught);
        if (error.code !== TOO_EXPENSIVE || size === 1) throw Object.assign(error, closed > 0 && { done: done() });
        size >>= 1;
      }
    }
    if (!closed) throw new Error(`${ids.length > 1 ? 'These sessions have' : 'This session has'} already ended.`);
    return closed < ids.length ? `${done()} ${count(ids.length - closed)} had already ended.` : done();
  }
  ask({ title: `Close ${counted(ids.length, 'session')}`, content, verb: 'Close', run, typed: ids.length > 1 && String(ids.length) });
}

/** @type {MakePage} */
export function sessions({ read, command, me }) {
  const [problem, first, last] = [problemText(), h('a', 'First page'), h('a', 'Next page')];
  const search = h('input', { type: 'search', placeholder: 'Client, principal, address, property' });
  const filter = h('input', { type: 'search', placeholder: 'all, or: $Principal is "ann"' });
  const typed = () => ({ text: search.value.trim(), filter: filter.value, after: '' });
  /** @type {Params} */
  let parameters = {};
  /** @type {Lags | undefined} */
  let measured;
  /** @type {Answer.Listed[]} */
  let shown = [];
  /** @type {ReturnType<typeof session> | undefined} */
  let opened;

  /** @param {Answer.Listed} one */
  const age = ({ info }) => Date.now() - Number(info.properties.$StartTime);
  /** A node that lists only its slowest sessions says nothing about the others. @param {Answer.Listed} one */
  const lagOf = ({ info, connected }) =>
    (connected ? measured?.behind.get(info.session) ?? (measured?.complete.has(info.node) ? { entries: 0 } : undefined) : undefined);
  /** @param {Answer.Listed} one */
  function behind(one) {
    const lag = lagOf(one);
    return lag && (lag.entries ? lagText(lag) : 'none');
  }

  /** @type {Table<Answer.Listed>} */
  const list = table('Sessions', [
    ['Session', (one) => one.info.session, { href: (one) => address('sessions', { ...parameters, id: one.info.session }) }],
    ['Principal', who, { mark: () => 'wrap' }],
    ['Client identifier', (one) => one.info.properties.$ClientId, { mark: () => 'wrap' }],
    ['Address', (one) => one.info.properties.$ClientIP],
    ['Node', (one) => one.info.node],
    ['State', (one) => (one.connected ? 'connected' : 'disconnected'), { mark: (one) => one.connected && 'good' }],
    ['Age', (one) => span(age(one)), { value: (one) => age(one) || 0 }],
    ['Lag', behind, { value: (one) => lagOf(one)?.entries }],
    ['Selections', 'selections', { value: (one) => one.selections }],
    ['Roles', (one) => one.info.roles.join(', '), { mark: () => 'wrap' }],
  ], { key: (one) => one.info.session, mark: (one) => !one.connected && 'away' });
  const drawList = () => list.show(shown, 'No session matches.');

  const found = live([list.element, first, ' ', last], () => findSessions(read, parameters), ({ sessions: some, next }) => {
    shown = some;
    drawList();
    [first.hidden, last.hidden] = [!parameters.after, !next];
    first.href = address('sessions', { ...parameters, after: '' });
    last.href = address('sessions', { ...parameters, after: next });
    // A member that is away delays this answer, and a node of an earlier version refuses the read.
    lags(read).catch(() => undefined).then((now) => {
      measured = now;
      drawList();
    });
  }, REFRESH_MS);
  const past = disconnections(read, () => parameters.text ?? '');

  async function closeAll() {
    const others = (await findSessions(read, typed(), Infinity)).sessions.filter(({ info }) => info.session !== me().session);
    if (!others.length) throw new Error('There is nothing to close: no session of another client matches.');
    askToClose(command, others);
  }

  const [back, single, detail] = [h('a', 'Back to the list'), h('div'), h('section', { class: 'detail' })];
  const largest = toggle('Largest users', () => fill(detail, largest.isOn() && usage(read)));
  const overview = h('div',
    bar(() => change(typed()), field('Search', search), field('Filter', filter), h('button', 'Show'), largest,
      act('Close all of these …', 'MODIFY_SESSION', closeAll, problem)),
    problem, detail, found.element, past.element);

  return {
    element: article('Sessions', overview, single),
    update(now) {
      const { id, topic = '' } = (parameters = now);
      [search.value, filter.value] = [now.text ?? '', now.filter ?? ''];
      back.href = address('sessions', { ...now, id: '', topic: '' });
      fill(problem);
      found.restart();
      past.restart();
      if (id !== opened?.id) {
        opened = id ? session(read, id, (one) => askToClose(command, [one])) : undefined;
        overview.hidden = Boolean(opened);
        fill(single, opened && [back, opened.element]);
        (opened ? back : search).focus();
      }
      opened?.check(topic);
    },
    status: () => opened?.draw(),
  };
}
