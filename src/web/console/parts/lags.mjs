// How far sessions are behind the log, as their nodes measure it, and single sessions by their identifiers.

import { count, span } from './dom.mjs';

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

/** Undefined if it has ended. @param {Context['read']} read @param {string} id @returns {Promise<Answer.Listed | undefined>} */
export async function sessionOf(read, id) {
  const after = (BigInt(`0x${id}`) - 1n).toString(16).padStart(16, '0');
  return (await read({ sessions: { after, filter: `$SessionId is "${id}"`, selected: true } })).sessions[0];
}
