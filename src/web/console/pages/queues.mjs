// The work queues with the numbers of their jobs. `queue.mjs` shows one queue.

import { article, count, fill, h, span } from '../parts/dom.mjs';
import { isLate, stateOf, STATES } from '../parts/jobs.mjs';
import { address } from '../parts/route.mjs';
import { table } from '../parts/table.mjs';
import { queue } from './queue.mjs';

const REFRESH_MS = 3000;

/** @type {MakePage} */
export function queues({ read, command }) {
  /** @type {(name: string, member: Answer.QueueCount, mark?: string) => Table.Column<Answer.Queue>} */
  const counted = (name, member, mark = '') => [name, (one) => count(one[member]), { value: (one) => one[member], mark: (one) => one[member] > 0 && mark }];
  /** @type {Table<Answer.Queue>} */
  const list = table('Work queues', [
    ['Queue', 'name', { href: (one) => address('queues', { name: one.name }) }],
    ['Selector', (one) => one.options.selector],
    ['State', (one) => stateOf(one)[0], { mark: (one) => stateOf(one)[1] }],
    ...STATES.map(([name, member]) => counted(name, member, member === 'dead' ? 'bad' : '')),
    ['Oldest job', (one) => (one.oldest_ms ? span(one.oldest_ms) : '–'), { value: (one) => one.oldest_ms, mark: (one) => isLate(one) && 'warning' }],
    counted('Done', 'done'),
    counted('Dropped', 'dropped', 'bad'),
  ], { key: (one) => one.name, long: true });
  const [back, single] = [h('a', { href: address('queues') }, 'Back to the list'), h('div')];
  /** @type {Answer.Queue[] | Error} */
  let found = new Error('Loading.');
  /** @type {ReturnType<typeof queue> | undefined} */
  let opened;
  let loads = 0;

  function draw() {
    const all = found instanceof Error ? [] : found;
    const reason = found instanceof Error && found.message;
    list.show(all, reason || 'There are no queues. Create one with the command "quorate queues put".');
    opened?.show(all.find((one) => one.name === opened?.name), reason || 'There is no queue with this name.');
  }

  async function load() {
    loads += 1;
    found = await read('queues').catch((/** @type {Error} */ error) => error);
    loads -= 1;
    draw();
  }

  const timer = setInterval(() => loads || document.hidden || load(), REFRESH_MS);
  const element = article('Queues', list.element, single);
  return {
    element,
    update({ name, state, after, job }) {
      if ((name || undefined) !== opened?.name) {
        opened = name ? queue({ read, command }, name, load) : undefined;
        list.element.hidden = Boolean(opened);
        fill(single, opened && [back, opened.element]);
        (opened ? back : element.querySelector('h1'))?.focus();
      }
      opened?.choose(state, after, job);
      draw();
      load();
    },
    close: () => clearInterval(timer),
  };
}
