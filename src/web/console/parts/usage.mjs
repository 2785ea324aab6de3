// The principals that use the most of each shared resource.

import { bytes, count } from './dom.mjs';
import { live } from './live.mjs';
import { table } from './table.mjs';

/** The node examines every principal for each answer. */
const REFRESH_MS = 15_000;

/** @param {Answer.Use} row @param {number} amount */
const amountOf = ({ resource }, amount) => (/bytes|memory/.test(resource) ? bytes : count)(amount) + (resource.endsWith('_per_second') ? '/s' : '');

/** @param {Context['read']} read */
export function usage(read) {
  /** @type {Table<Answer.Use>} */
  const list = table('Largest users', [
    ['Resource', 'resource'],
    ['Principal', (row) => row.principal || '(anonymous)', { mark: () => 'wrap' }],
    ['Session', 'session'],
    ['Used', (row) => amountOf(row, row.used), { value: (row) => row.used }],
    ['All principals', (row) => amountOf(row, row.total), { value: (row) => row.total }],
  ], { key: (row) => `${row.resource} ${row.principal} ${row.session}` });
  return live(list.element, () => read('usage'), ({ json }) => list.show(json), REFRESH_MS).element;
}
