// What happens in the cluster: changes of sessions and the audit trail, merged by their place in the log; and the lines
// that the nodes log, merged by their time.

import { article, choice, clock, field, fill, h, perFrame, problemText } from '../parts/dom.mjs';
import { sessionOf } from '../parts/lags.mjs';
import { records } from '../parts/records.mjs';
import { change } from '../parts/route.mjs';
import { table } from '../parts/table.mjs';

/** How far back the page begins with sessions, in entries of the log. */
const ENTRIES_BACK = 2000;
/** The node waits so long for news before it answers that there are none. */
const WAIT_MS = 4000;
const RETRY_MS = 1000;
/** Log lines are read again in case that they were late. */
const OVERLAP_MS = 5000;
/** The time, the level and the rest of a line, in both formats. */
const LINE = /([\d-]+T[\d:.]+Z)\W+(?:level\W+)?([A-Z]+)\W*(.*)/;
const [PURGED, DENIED] = [312, 401];

/** @type {MakePage} */
export function log({ read, entry, me }) {
  /** @type {Records<Happening>} */
  const { add, newestFirst } = records();
  /** @type {Records<Happening>} */
  const lines = records();
  const problems = h('div');
  const kinds = [['', 'sessions and audit trail'], ['session', 'sessions'], ['audit', 'audit trail'], ['line', 'log lines of the nodes']];
  const kind = choice(kinds, { onchange: () => change({ kind: kind.value }) });
  const text = h('input', { type: 'search', onchange: () => change({ text: text.value }) });
  let isOpen = true;

  /** @type {Table<Kept<Happening>>} */
  const list = table('Newest first', [
    ['Position', 'position'],
    ['Time', (row) => row.time && clock(row.time)],
    ['What', 'what'],
    ['Who', (row) => row.who || '(anonymous)'],
    ['Details', 'details'],
  ], { key: (row) => row.key, long: true });

  const draw = perFrame(() => {
    const wanted = text.value.toLowerCase();
    const rows = kind.value === 'line' ? lines.newestFirst() : newestFirst();
    list.show(rows.filter((row) => row.key.startsWith(kind.value) && Object.values(row).join(' ').toLowerCase().includes(wanted)));
  });

  /**
   * Reads what follows, again and again. `next` may say what is missing.
   * @param {() => Promise<string | void>} next
   */
  async function follow(next) {
    const problem = problemText();
    problems.append(problem);
    // It is read aloud when it changes.
    const say = (/** @type {string} */ text) => problem.textContent === text || fill(problem, text);
    while (isOpen) {
      try {
        say((await next()) ?? '');
        draw();
      } catch (error) {
        const { message, code } = /** @type {Failure} */ (error);
        say(message);
        if (code === DENIED) return;
        await new Promise((resolve) => setTimeout(resolve, RETRY_MS));
      }
    }
  }

  let number = 0;
  follow(async () => {
    const { events } = await read({ audit: { after: number, wait_ms: WAIT_MS } });
    for (const { index, wall_time_ms: time, act, principal: who, address, what, count, ...event } of events) {
      number = event.number;
      const details = `${what}${address && ` from ${address}`}${count > 1 ? `, ${count} times` : ''}`;
      add(index, { time, what: act, who, details }, `audit ${number}`);
    }
  });

  let after = `${Math.max(0, entry() - ENTRIES_BACK)}.0`;
  /** The wall time minus the log time. It changes only while the whole cluster is stopped. @type {number | undefined} */
  let offset;
  follow(async () => {
    try {
      offset ??= await ownOffset(read, me().session).catch(() => NaN);
      const { events, next } = await read({ session_events: { after, wait_ms: WAIT_MS } });
      for (const event of events) {
        const { position, change: changed, session, log_time_ms: logged = NaN } = event;
        offset = offsetOf(event) || offset;
        const [time, details] = [logged + offset || undefined, `${session.session} on ${session.node}`];
        add(position, { time, what: `session ${describe(changed)}`, who: session.principal, details }, `session ${position}`);
      }
      after = next;
    } catch (error) {
      if (/** @type {Failure} */ (error).code !== PURGED) throw error;
      after = `${entry()}.0`;
    }
  });

  /** @type {[number, string[]]} */
  let [newest, away] = [0, []];
  follow(async () => {
    await new Promise((resolve) => setTimeout(resolve, RETRY_MS));
    if (kind.value !== 'line') return '';
    const now = Date.now();
    const { nodes } = await read({ node_details: { log_lines: Math.min(2 ** 32 - 1, now - newest + OVERLAP_MS) } });
    const missing = nodes.filter((node) => node.missing);
    // All lines of a node that is back are new.
    const isBack = nodes.some((one) => !one.missing && away.includes(one.node));
    [newest, away] = [isBack ? 0 : now, missing.map((one) => one.node)];
    for (const { node, text: found } of nodes) {
      for (const line of found.split('\n')) {
        const [, at, level, details] = LINE.exec(line) ?? [];
        // To the microsecond.
        const order = Date.parse(at) * 1000 + Number(at?.slice(23, 26));
        const what = `${level} ${/Q-\d+/.exec(line) ?? ''}`;
        if (order) lines.add(undefined, { order, time: order / 1000, what, who: node, details }, `line ${node} ${line}`);
      }
    }
    return missing.map((one) => `${one.node}: ${one.missing?.text}. `).join('');
  });

  return {
    element: article('Log', h('div', { class: 'bar' }, field('Show', kind), field('Containing', text)), problems, list.element),
    update(now) {
      kind.value = now.kind ?? '';
      text.value = now.text ?? '';
      draw();
    },
    close() {
      isOpen = false;
    },
  };
}

/** Only the opening of a session has both times. @param {Answer.SessionEvent} event */
const offsetOf = ({ change: changed, session, log_time_ms: logged = NaN }) => (changed === 'opened' ? Number(session.properties.$StartTime) - logged : NaN);

/** The offset at the opening of the console's session. @param {Context['read']} read @param {string} [id] */
async function ownOffset(read, id = '') {
  const entry = Number((await sessionOf(read, id))?.opened.split('.')[0]);
  const { events } = await read({ session_events: { after: `${entry - 1}.0`, filter: `$SessionId is "${id}"` } });
  return offsetOf(events[0]);
}

/** @param {Answer.Change} changed */
function describe(changed) {
  if (typeof changed === 'string') return changed;
  const [[name, detail]] = Object.entries(changed);
  if (name === 'closed') return detail ? `closed: error ${detail}` : 'closed by its client';
  if (name === 'failed_over') return `moved from ${detail}`;
  return `changed: ${[...Object.keys(detail.values ?? {}), ...(detail.new ?? [])].join(', ') || 'roles'}`;
}
