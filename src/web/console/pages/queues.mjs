// The work queues with the numbers of their jobs. `queue.mjs` shows one queue.

import { article, count, fill, h, span } from '../parts/dom.mjs';
import { isLate, LOST, stateOf, STATES } from '../parts/jobs.mjs';
import { wrapped } from '../parts/lists.mjs';
import { live } from '../parts/live.mjs';
import { address } from '../parts/route.mjs';
import { table } from '../parts/table.mjs';
import { queue } from './queue.mjs';

/** @type {(name: string, member: Answer.QueueCount, mark?: string) => Table.Column<Answer.Queue>} */
const figure = (name, member, mark = '') => [name, (one) => count(one[member]), { value: (one) => one[member], mark: (one) => one[member] > 0 && mark }];

/** @type {Table.Column<Answer.Queue>[]} */
const COLUMNS = [
  ['Queue', 'name', { href: (one) => address('queues', { name: one.name }) }],
  ['Selector', (one) => one.options.selector],
  ['State', (one) => stateOf(one)[0], { mark: (one) => stateOf(one)[1] }],
  ...STATES.map(([name, member]) => figure(name, member, member === 'dead' ? 'bad' : '')),
  ['Oldest job', (one) => (one.oldest_ms ? span(one.oldest_ms) : '–'), { value: (one) => one.oldest_ms, mark: (one) => isLate(one) && 'warning' }],
  figure('Done', 'done'),
  figure(LOST, 'dropped', 'bad'),
];

/** @type {MakePage} */
export function queues(context) {
  const list = table('Work queues', COLUMNS.map(wrapped), { key: (one) => one.name });
  const all = live(list.element, () => context.read('queues'),
    (found) => list.show(found, 'There are no queues. Create one with the command "quorate queues put".'));
  const [back, single] = [h('a', { href: address('queues') }, 'Back to the list'), h('div')];
  const element = article('Queues', all.element, single);
  /** @type {ReturnType<typeof queue> | undefined} */
  let opened;
  return {
    element,
    update({ name, ...chosen }) {
      if ((name || undefined) !== opened?.name) {
        opened = name ? queue(context, name) : undefined;
        all.element.hidden = Boolean(opened);
        all.restart();
        fill(single, opened && [back, opened.element]);
        (opened ? back : element.querySelector('h1'))?.focus();
      }
      opened?.choose(chosen);
    },
  };
}
