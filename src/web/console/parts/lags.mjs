// How far sessions are behind the log, as their nodes measure it, and the search for sessions.

import { count, span } from './dom.mjs';

/** A search reads further pages of the server until it has found this many sessions. */
const FOUND_MIN = 100;

/** @param {Context['read']} read @returns {Promise<Lags>} */
export async function lags(read) {
  const { nodes } = await read('session_lags');
  /** @type {Lags} */
  const found = { behind: new Map(), complete: new Set(), silent: [] };
  for (const { node, text, is_cut: isCut } of nodes) {
    const [head, ...lines] = text.trim().split('\n');
    if (!head) found.silent.push(node);
    else if (!isCut) found.complete.add(node);
    for (const [session, entries, ms] of lines.map((line) => line.split(','))) {
      found.behind.set(session, { entries: Number(entries), ms: ms ? Number(ms) : undefined });
    }
  }
  return found;
}

/** @param {Lag} lag */
export const lagText = ({ entries, ms }) => `${ms === undefined ? '' : `${span(ms)}, `}${count(entries)} ${entries === 1 ? 'entry' : 'entries'}`;

/** @param {Context['read']} read @param {Params} wanted @returns {Promise<Answer.To['sessions']>} */
export async function findSessions(read, { text, filter, after }, least = FOUND_MIN) {
  const sessions = [];
  let next = after || undefined;
  do {
    const page = { after: next, filter: filter || undefined };
    const answer = await (text ? read({ find_sessions: { text, page } }) : read({ sessions: page }));
    sessions.push(...answer.sessions);
    ({ next } = answer);
  } while (next && sessions.length < least);
  return { sessions, next };
}

/** Undefined if it has ended. @param {Context['read']} read @param {string} id @returns {Promise<Answer.Listed | undefined>} */
export async function sessionOf(read, id) {
  if (!/^(?!0+$)[\da-f]{16}$/.test(id)) throw new Error(`“${id}” is no session identifier, which has 16 hexadecimal digits. Search the list instead.`);
  const after = (BigInt(`0x${id}`) - 1n).toString(16).padStart(16, '0');
  return (await read({ sessions: { after, filter: `$SessionId is "${id}"`, selected: true } })).sessions[0];
}
