// The locks that sessions hold.

import { article, count } from '../parts/dom.mjs';
import { list } from '../parts/lists.mjs';
import { address } from '../parts/route.mjs';

/** @type {Table.Column<Answer.Lock>[]} */
const LOCKS = [
  ['Name', 'name'],
  ['Session', 'session', { href: (lock) => address('sessions', { id: lock.session }) }],
  ['Principal', (lock) => lock.principal || '(anonymous)'],
  ['Node', 'node'],
  ['Scope', 'scope'],
  ['Sequence', 'sequence'],
  ['Waiting', (lock) => count(lock.waiting), { value: (lock) => lock.waiting }],
];

/** @type {MakePage} */
export const locks = ({ read }) => ({ element: article('Locks', list(read, 'Held locks', 'locks', 'locks', LOCKS)) });
