// The principals that use the most of each shared resource.

import { h } from './dom.mjs';
import { table } from './table.mjs';

/** @param {Answer.Use[]} rows */
export function usage(rows) {
  /** @type {Table<Answer.Use>} */
  const list = table('Largest users', [
    ['Resource', 'resource'],
    ['Principal', (row) => row.principal || '(anonymous)'],
    ['Session', 'session'],
    ['Used', 'used', { value: (row) => row.used }],
    ['All principals', 'total', { value: (row) => row.total }],
  ], { key: (row) => `${row.resource} ${row.principal} ${row.session}` });
  list.show(rows);
  return [h('h2', 'Largest users'), list.element];
}
