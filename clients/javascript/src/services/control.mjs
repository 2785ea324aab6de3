// Other sessions of the cluster: lists, watches, changes and closes them.

import { WAIT_MS } from '../connection/reads.mjs';
import { QuorateError } from '../errors.mjs';
import { indexOf, order } from '../positions.mjs';
import { within } from '../time.mjs';

const SESSIONS_PER_COMMAND = 1_000;
// A larger command may be refused as too expensive and be sent again, so later calls wait for its answer.
const PIPELINED_SESSIONS_MAX = 16;
const CHANGES = ['opened', 'disconnected', 'reconnected', 'failed_over', 'closed'];

/** @param {Wire.SessionInfo} info @returns {Api.SessionInfo} */
export function infoOf({ session: id, principal = '', roles = [], properties = {}, node }) {
  return { id, principal, roles, properties, node };
}

/**
 * The sessions that match a filter, and for each page of them its last identifier and the index at which it was read.
 * @param {Own.Reads} reads @param {string} filter @param {'linearizable'} [level]
 */
export async function listSessions(reads, filter, level) {
  /** @type {Awaited<ReturnType<Api.Session['sessions']>>} */
  const sessions = [];
  /** @type {{ last?: string, index: Position }[]} */
  const pages = [];
  do {
    const { index, content } = await reads.reply({ sessions: { filter, after: pages.at(-1)?.last } }, { level });
    for (const { info, connected = false } of content.sessions ?? []) sessions.push({ ...infoOf(info), connected });
    pages.push({ last: content.next, index });
  } while (pages.at(-1)?.last);
  return { sessions, pages };
}

/** @type {(channel: Own.Channel, ...given: Own.Given<'watchSessions'>) => Own.Result<'watchSessions'>} */
export async function* watchSessions(channel, filter = 'all', { signal } = {}) {
  channel.checkOpen();
  const { lineage } = channel.subscriptions.deliveries;
  try {
    const { sessions, pages } = await listSessions(channel.reads, filter);
    for (const session of sessions) yield { type: 'present', session, position: pages[0].index };
    // After the last event of the first page's entry.
    let after = `${pages[0].index.split('.')[0]}.65535.${2 ** 32 - 1}`;
    for (;;) {
      /** @type {Wire.SessionEvents} */
      const { events = [], next } = await channel.reads.persist({ session_events: { after, filter, wait_ms: WAIT_MS } }, signal);
      if (channel.mayRenew && lineage !== channel.subscriptions.deliveries.lineage) {
        throw new QuorateError(312, 'the cluster was restored: watch the sessions again');
      }
      for (const { position, change, session } of events) {
        // A later page of the list shows the effect already. Identifiers are hexadecimal, and have one length.
        const page = pages.find(({ last }) => !last || session.session <= last);
        if (order(indexOf(position), page?.index) <= 0) continue;
        const [name] = typeof change === 'string' ? [change] : Object.keys(change);
        const type = /** @type {Api.SessionChange['type']} */ (CHANGES.includes(name) ? name : 'changed');
        yield { type, session: infoOf(session), position, ...(type === 'closed' && { code: Object(change).closed }) };
      }
      after = next;
    }
  } catch (error) {
    const isAsked = signal?.aborted || (!channel.isOpen && !channel.over?.error);
    if (!isAsked) throw error;
  }
}

/** Changes sessions in the order of the calls, although the searches for these sessions end in any order. */
export class SessionControl {
  /** The calls that later calls wait for. @type {{ filter?: string, begin: () => void }[]} */
  #turns = [];

  /** Returns how many sessions were changed. @param {Own.Channel} channel @param {Api.Sessions} target @param {unknown} control */
  async apply(channel, target, control) {
    const chosen = typeof target === 'string' ? [target] : target;
    // A missing filter would match every session.
    if (!Array.isArray(chosen) && typeof chosen?.filter !== 'string') throw new TypeError('pass a session identifier, a list of them, or { filter }');
    const turn = { filter: Array.isArray(chosen) ? undefined : chosen.filter, begin: () => {} };
    const begun = new Promise((resolve) => void (turn.begin = () => resolve(true)));
    this.#turns.push(turn);
    try {
      let ids = Array.isArray(chosen) ? [...chosen] : [];
      if (turn.filter !== undefined) {
        // This search must not miss a new session that an earlier search finds.
        const isRepeated = this.#turns.find(({ filter }) => filter === turn.filter) !== turn;
        if (isRepeated && !(await within(channel.reads.timeout, begun))) throw new QuorateError(506);
        const { sessions } = await listSessions(channel.reads, turn.filter, 'linearizable');
        ids = sessions.map(({ id }) => id).filter((id) => id !== channel.id);
        if (this.#turns[0] !== turn) await begun;
      }
      const wait = this.#turns[0] === turn ? undefined : begun;
      const changing = controlInPages(channel, ids, control, wait);
      if (wait) await Promise.race([wait, changing]);
      return ids.length > PIPELINED_SESSIONS_MAX ? await changing : changing;
    } finally {
      this.#turns.splice(this.#turns.indexOf(turn), 1);
      this.#turns[0]?.begin();
    }
  }
}

/** @param {Own.Channel} channel @param {string[]} ids @param {unknown} control @param {Promise<unknown>} [turn] */
async function controlInPages({ commands }, ids, control, turn) {
  let rest = ids;
  let count = 0;
  for (let size = SESSIONS_PER_COMMAND; rest.length > 0; ) {
    const sessions = rest.slice(0, size);
    try {
      const command = { control_sessions: { sessions, control } };
      const isFirst = rest === ids && size === SESSIONS_PER_COMMAND;
      count += (await (turn && isFirst ? commands.reserve(command, turn) : commands.sendBeforeReserved(command))).reply?.sessions?.count ?? 0;
      rest = rest.slice(size);
    } catch (error) {
      // 321: too much work for one command.
      if (/** @type {Api.Error} */ (error).code !== 321 || sessions.length === 1) throw error;
      size = sessions.length >> 1;
    }
  }
  return count;
}
