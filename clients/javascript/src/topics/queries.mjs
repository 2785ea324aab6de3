// Reads topics and their history, page by page.

import { decode } from '../values.mjs';
import { withoutWildcards } from './selectors.mjs';

/** @type {(reads: Own.Reads, ...given: Own.Given<'fetch'>) => Own.Result<'fetch'>} */
export async function fetchTopics(reads, selector, { values = true, limit = Infinity, after, ...options } = {}) {
  withoutWildcards(selector);
  /** @type {Wire.Rows['rows']} */
  const topics = [];
  for (let from = after; ; from = topics.at(-1)?.path) {
    /** @type {Wire.Rows} */
    const { rows, more } = await reads.read({
      fetch: {
        selector,
        from: from === undefined ? undefined : { path: from, inclusive: false },
        values: values ? 0 : undefined,
        limit: limit === Infinity ? undefined : { first: limit - topics.length },
      },
    }, options);
    for (const row of rows) {
      row.value = decode(row.type, row.value);
      topics.push(row);
    }
    if (!more || rows.length === 0 || topics.length >= limit) return topics;
  }
}

/** @type {(reads: Own.Reads, ...given: Own.Given<'history'>) => Own.Result<'history'>} */
export async function readHistory(reads, path, { from, newestFirst = false, limit = Infinity, ...options } = {}) {
  const found = [];
  /** @type {object | undefined} */
  let start = typeof from === 'string' ? { command: from } : undefined;
  if (!start && from !== undefined && from !== null) start = { wall_time: Number(from) };
  for (;;) {
    // JSON has no infinity, but null.
    /** @type {Wire.History} */
    const page = await reads.read({
      history: { path, from: start, newest_first: newestFirst, limit: limit - found.length },
    }, options);
    for (const { index: version, wall_time_ms: time, value, headers } of page.values) {
      found.push({ version, time: new Date(time), value: decode(page.type, value), ...(headers && { headers }) });
    }
    if (!page.next || found.length >= limit) {
      const reachesStart = newestFirst ? found.length < limit : from === undefined || from === null;
      // The property is not enumerable, so that the result still equals a plain array.
      return /** @type {Api.History} */ (Object.defineProperty(found, 'incomplete', { value: reachesStart && Boolean(page.purged_before) }));
    }
    start = { command: page.next };
  }
}
