// The locks that sessions hold.

import { article, button, fill, h, problemText } from '../parts/dom.mjs';
import { list } from '../parts/lists.mjs';

/** @type {MakePage} */
export function locks({ read }) {
  const [place, problem] = [h('div'), problemText()];
  const load = () => fill(place, list(read, 'Held locks', 'locks', 'locks'));
  load();
  return { element: article('Locks', h('div', { class: 'bar' }, button('Refresh', load, problem)), problem, place) };
}
