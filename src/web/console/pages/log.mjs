// What happens in the cluster: changes of sessions and the audit trail, merged by their place in the log; and the lines
// that the nodes log, merged by their time.

import { article, choice, clock, count, field, h, problemText, say } from '../parts/dom.mjs';
import { sentence } from '../parts/errors.mjs';
import { findSessions, sessionOf } from '../parts/lags.mjs';
import { live } from '../parts/live.mjs';
import { records } from '../parts/records.mjs';
import { change } from '../parts/route.mjs';
import { table } from '../parts/table.mjs';
import { disconnectionsOf } from './disconnections.mjs';

/** How far back the page begins with sessions, in entries of the log. */
const ENTRIES_BACK = 2000;
const REFRESH_MS = 1500;
/** The node reads its log for this long before it answers. */
const SCAN_MS = 200;
const ROWS_STEP = 200;
/** A shorter page of the audit trail is its end for now. */
const AUDIT_PAGE_MIN = 100;
const CLIENTS_MAX = 20_000;
/** Log lines are read again in case that they were late. */
const OVERLAP_MS = 5000;
/** The time, the level and the rest of a line, in both formats. */
const LINE = /([\d-]+T[\d:.]+Z)\W+(?:level\W+)?([A-Z]+)\W*(.*)/;
const PURGED = 312;
/** Why a session has ended, by error code. @type {Record<number, string>} */
const ENDS = {
  0: 'by its client',
  103: 'after a protocol error',
  221: 'by an operator or another client',
  222: 'because it expired',
  224: 'by a newer session with the same client identifier',
  225: 'because its credentials expired',
};

/** @type {MakePage} */
export function log({ read, entry, me }) {
  /** @type {Records<Happening>} */
  const changes = records();
  /** @type {Records<Happening>} */
  const lines = records();
  /** Client identifiers by session, which the audit trail does not have. @type {Map<string, string>} */
  const clients = new Map();
  const kinds = [['', 'sessions and audit trail'], ['session', 'sessions'], ['audit', 'audit trail'], ['line', 'log lines of the nodes']];
  const kind = choice(kinds, { onchange: () => change({ kind: kind.value }) });
  const text = h('input', { type: 'search', placeholder: 'Client identifier, principal or other text', onchange: () => change({ text: text.value }) });
  const [missing, extent] = [problemText(), h('p', { class: 'quiet' })];
  let [wanted, lookedUp, most] = ['', '', ROWS_STEP];
  const more = h('button', { type: 'button', onclick: () => {
    most += ROWS_STEP;
    draw();
  } }, 'Show more');

  /** @param {Happening} row */
  const detailsOf = ({ details }) => details.replace(/\b[\da-f]{16}\b/g, (id) => (clients.has(id) ? `${id} (${clients.get(id)})` : id));
  /** @type {Table<Kept<Happening>>} */
  const list = table('Newest first', [
    ['Position', 'position'],
    ['Time', (row) => row.time && clock(row.time)],
    ['What', 'what', { mark: () => 'wrap' }],
    ['Who', (row) => row.who || '(anonymous)', { mark: () => 'wrap' }],
    ['Details', detailsOf, { mark: (row) => (/^(failed|outcome unknown):/.test(row.details) ? 'wrap bad' : 'wrap') }],
  ], { key: (row) => row.key });
  list.element.className = 'stacked';

  function draw() {
    const all = (kind.value === 'line' ? lines : changes).newestFirst().filter((row) => row.key.startsWith(kind.value));
    const rows = all.filter((row) => [row.position, row.what, row.who, detailsOf(row)].join(' ').toLowerCase().includes(wanted));
    list.show(rows.slice(0, most), wanted && 'No record matches.');
    more.hidden = rows.length <= most;
    const sessions = ['', 'session'].includes(kind.value) ? ` Changes of sessions begin at position ${start}.` : '';
    say(extent, `This page has the newest ${count(all.length)} records.${sessions}`);
  }

  /** @param {string} session @param {string | null} [client] */
  function name(session, client) {
    if (client) clients.set(session, client);
    if (clients.size > CLIENTS_MAX) clients.delete(clients.keys().next().value ?? '');
  }

  /** Finds the sessions of the client that is searched for, which may have opened before the first record. */
  async function lookUp() {
    const search = wanted;
    if (!search || search === lookedUp) return;
    const [{ sessions }, ended] = await Promise.all([findSessions(read, { text: search }), read({ disconnections: search })]);
    for (const { info } of sessions) name(info.session, info.properties.$ClientId);
    for (const one of disconnectionsOf(ended)) name(one.session, one.client_id);
    lookedUp = search;
  }

  let number = 0;
  async function readAudit() {
    const { events } = await read({ audit: { after: number, wait_ms: 0 } });
    for (const { index, wall_time_ms: time, act, principal: who, address, what, count: times, ...event } of events) {
      number = event.number;
      const details = `${what}${address && `, from ${address}`}${times > 1 ? `, ${times} times` : ''}`;
      changes.add(index, { time, what: act, who, details }, `audit ${number}`);
    }
    if (events.length >= AUDIT_PAGE_MIN) await readAudit();
  }

  let start = `${Math.max(0, entry() - ENTRIES_BACK)}.0`;
  let after = start;
  /** The wall time minus the log time. It changes only while the whole cluster is stopped. @type {number | undefined} */
  let offset;
  async function readSessions(end = entry()) {
    offset ??= await ownOffset(read, me().session).catch(() => NaN);
    const before = after;
    const { events, next } = await read({ session_events: { after, wait_ms: SCAN_MS } }).catch((error) => {
      if (error.code !== PURGED) throw error;
      start = `${end}.0`;
      return { events: [], next: start };
    });
    for (const event of events) {
      const { position, change: changed, session, log_time_ms: logged = NaN } = event;
      offset = offsetOf(event) || offset;
      name(session.session, session.properties.$ClientId);
      const [time, details] = [logged + offset || undefined, `${session.session} on ${session.node}`];
      changes.add(position, { time, what: `session ${describe(changed)}`, who: session.principal, details }, `session ${position}`);
    }
    after = next;
    if (next !== before && parseInt(next, 10) < end) await readSessions(end);
  }

  /** @type {[number, string[]]} */
  let [newest, away] = [0, []];
  /** Returns what is missing. */
  async function readLines() {
    const now = Date.now();
    const { nodes } = await read({ node_details: { log_lines: Math.min(2 ** 32 - 1, now - newest + OVERLAP_MS) } });
    const silent = nodes.filter((node) => node.missing);
    // All lines of a node that is back are new.
    const isBack = nodes.some((one) => !one.missing && away.includes(one.node));
    [newest, away] = [isBack ? 0 : now, silent.map((one) => one.node)];
    for (const { node, text: found } of nodes) {
      for (const line of found.split('\n')) {
        const [, at, level, details] = LINE.exec(line) ?? [];
        // To the microsecond.
        const order = Date.parse(at) * 1000 + Number(at?.slice(23, 26));
        const what = `${level} ${/Q-\d+/.exec(line) ?? ''}`;
        if (order) lines.add(undefined, { order, time: order / 1000, what, who: node, details }, `line ${node} ${line}`);
      }
    }
    return silent.map((one) => `${one.node}: ${one.missing?.text}. `).join('');
  }

  /** An operator may have the permission for only one of the sources. Returns what is missing. */
  async function readChanges() {
    /** @type {[string, () => Promise<void>][]} */
    const sources = [['audit', readAudit], ['session', readSessions]];
    const chosen = sources.filter(([source]) => source.startsWith(kind.value));
    const [results] = await Promise.all([Promise.allSettled(chosen.map(([, next]) => next())), lookUp().catch(() => {})]);
    const failed = results.flatMap((one, at) => (one.status === 'rejected' ? { source: chosen[at][0], error: one.reason } : []));
    if (failed.length === chosen.length) throw failed[0].error;
    return failed.map(({ source, error }) => `The ${source} records are missing. ${sentence(error)}`).join('');
  }

  const piece = live([missing, list.element, more, extent], () => (kind.value === 'line' ? readLines() : readChanges()), (absent) => {
    say(missing, absent);
    draw();
  }, REFRESH_MS);

  return {
    element: article('Log', h('div', { class: 'bar' }, field('Show', kind), field('Containing', text)), piece.element),
    update(now) {
      [kind.value, text.value] = [kinds.some(([one]) => one === now.kind) ? now.kind ?? '' : '', now.text ?? ''];
      [wanted, lookedUp, most] = [text.value.trim().toLowerCase(), '', ROWS_STEP];
      piece.restart();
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
  if (name === 'closed') return `closed ${ENDS[Number(detail)] ?? `with error ${detail}`}`;
  if (name === 'failed_over') return `moved from ${detail}`;
  return `changed: ${[...Object.keys(detail.values ?? {}), ...(detail.new ?? [])].join(', ') || 'roles'}`;
}
