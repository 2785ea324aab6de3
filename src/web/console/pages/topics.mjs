// Topics: the tree, or live values of all that a selector selects, beside one topic.

import { act } from '../parts/changes.mjs';
import { article, bar, field, fill, h, problemText } from '../parts/dom.mjs';
import { address, change } from '../parts/route.mjs';
import { ALL } from '../topics/selectors.mjs';
import { tree } from '../topics/tree.mjs';
import { watched } from '../topics/watched.mjs';
import { add, remove } from '../topics/acts.mjs';
import { topic } from '../topics/topic.mjs';

/** A selector is checked when nothing has been typed for so long. */
const TYPING_MS = 300;

/** @type {MakePage} */
export function topics(context) {
  const [problem, mistake, places, view] = [problemText(), h('pre', { id: 'mistake', class: 'problem' }), h('div'), h('a')];
  const selector = h('input', { type: 'search', 'aria-describedby': 'mistake', oninput: typing });
  const browse = tree(context.read, (path) => change({ topic: path }));
  const values = watched(context, (path) => address('topics', { ...parameters, topic: path }));
  const detail = topic(context);
  /** @type {Params} */
  let parameters = {};
  let shown = '';
  /** @type {Timer} */
  let typed;

  function typing() {
    clearTimeout(typed);
    typed = setTimeout(check, TYPING_MS);
  }

  /** Shows at which letter the selector is wrong. */
  async function check() {
    const text = selector.value || ALL;
    const error = await context.read({ fetch: { selector: text, limit: { first: 0 } } }).then(() => null, (reason) => reason);
    if (text !== (selector.value || ALL)) return;
    const [, at, why] = /at byte (\d+): (.*)/s.exec(error?.message) ?? [];
    const before = new TextDecoder().decode(new TextEncoder().encode(text).slice(0, Number(at)));
    fill(mistake, why && `${text}\n${' '.repeat(before.length)}^ ${why}`);
    selector.ariaInvalid = String(Boolean(why));
  }

  function submit() {
    // Live values that have stopped begin again.
    if (parameters.live) shown = '';
    change({ select: selector.value });
  }

  return {
    element: article('Topics', bar(submit, field('Selector', selector), h('button', 'Show'), view,
      act('Add a topic …', 'MODIFY_TOPIC', () => add(context), problem),
      act('Remove all of these …', 'MODIFY_TOPIC', () => remove(context, selector.value || ALL), problem)),
    mistake, problem, h('div', { class: 'split' }, places, detail.element)),
    update(now) {
      parameters = now;
      const wanted = now.select || ALL;
      view.href = address('topics', { ...now, live: now.live ? '' : '1' });
      fill(view, now.live ? 'Browse' : 'Watch live');
      if (shown !== `${wanted} ${now.live}`) {
        shown = `${wanted} ${now.live}`;
        selector.value = wanted;
        const part = now.live ? values : browse;
        values.close();
        fill(problem);
        fill(places, part.element);
        part.show(wanted);
        check();
      }
      browse.mark(now.topic);
      detail.show(now.topic);
    },
    close() {
      values.close();
      detail.show();
    },
  };
}
