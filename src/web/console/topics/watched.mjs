// The live values of all topics that a selector selects.

import { count, fill, h, into, perFrame, problemText, say, toggle } from '../parts/dom.mjs';
import { live } from '../parts/live.mjs';
import { table } from '../parts/table.mjs';
import { asText, line } from '../parts/value.mjs';

/** The page keeps the value of each topic. */
const TOPICS_MAX = 10000;

/** `link(path)` is the address of a topic. @param {Context} context @param {(path: string) => string} link */
export function watched({ read, watch }, link) {
  const [problem, total] = [problemText(), h('span')];
  /** @type {Map<string, LiveValue>} */
  const values = new Map();
  /** @type {Action | undefined} */
  let stop;
  let countedAt = 0;
  /** @type {Table<LiveValue>} */
  const list = table('Live values', [
    ['Topic', 'path', { href: (one) => link(one.path) }],
    ['Value', (one) => line(undefined, asText(one.value, readable.isOn()))],
    ['Updates', 'updates', { value: (one) => one.updates }],
    ['Per second', (one) => count(one.rate), { value: (one) => one.rate }],
    ['Seconds ago', (one) => count(Math.round((Date.now() - one.time) / 1000)), { value: (one) => -one.time || 0 }],
  ], { key: (one) => one.path, long: true });
  let isLoaded = false;
  const draw = perFrame(() => {
    if (freeze.isOn()) return;
    list.show([...values.values()], isLoaded ? 'No topic with a value matches.' : 'Loading.');
    say(total, isLoaded && stop ? `Topics: ${count(values.size)}` : '');
  });
  const [freeze, readable] = [toggle('Freeze', draw), toggle('Binary as text', draw)];
  // Values arrive by themselves. An answer confirms that the node which sends them is still there.
  const piece = live(list.element, () => read('session_info'), () => {
    const seconds = (Date.now() - countedAt) / 1000;
    if (seconds < 1) return;
    countedAt = Date.now();
    for (const one of values.values()) [one.rate, one.counted] = [(one.updates - one.counted) / seconds, one.updates];
    draw();
  }, 1000);

  /** @type {Take} */
  function take({ path, value, type, initial }) {
    if (type === 'unsubscribed') values.delete(path);
    else if (values.size === TOPICS_MAX && !values.has(path)) {
      close();
      fill(problem, `More than ${count(TOPICS_MAX)} topics match, so live updates have stopped. Choose a narrower selector.`);
      list.element.className = 'old';
    } else {
      const one = values.get(path) ?? { path, time: NaN, updates: 0, counted: Number(Boolean(initial)), rate: 0 };
      values.set(path, Object.assign(one, { value, time: initial ? NaN : Date.now(), updates: one.updates + 1 }));
    }
    draw();
  }

  function close() {
    stop?.();
    stop = undefined;
  }

  return {
    element: h('div', h('div', { class: 'bar' }, freeze, readable, total), problem, piece.element),
    /** @param {string} selector */
    show(selector) {
      close();
      values.clear();
      fill(problem);
      [countedAt, list.element.className, freeze.ariaPressed] = [Date.now(), '', 'false'];
      isLoaded = false;
      stop = watch(selector, take, into(problem), () => {
        isLoaded = true;
        draw();
      });
      piece.restart();
      draw();
    },
    close,
  };
}
