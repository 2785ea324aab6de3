// One topic: its value with what has changed, its properties, a chart, and the values that it has had, continued live.

import { act } from '../parts/changes.mjs';
import { facts, fill, h, into, perFrame, problemText, toggle } from '../parts/dom.mjs';
import { history } from './history.mjs';
import { live } from '../parts/live.mjs';
import { address } from '../parts/route.mjs';
import { shell } from './shell.mjs';
import { asText, valueView } from '../parts/value.mjs';
import { remove, set } from './acts.mjs';

/** Whether one version is later than another. @param {Position} one @param {Position} other */
function isLater(one, other) {
  const [[entry, place], [otherEntry, otherPlace]] = [one, other].map((version) => version.split('.').map(Number));
  return (entry - otherEntry || place - otherPlace) > 0;
}

/** Says where a derived topic comes from. Only operators with READ_TOPIC_VIEWS learn its view. @param {Context} context @param {string} path */
function originOf({ read }, path) {
  const element = h('p', { class: 'wrap' }, 'This topic is derived by a view or a remote server, so it can be changed only at its source.');
  read({ explain_topic: path }).then(({ wanted_by: [claim] = [] }) => claim && fill(element, 'Derived by the view ',
    h('a', { href: address('views') }, claim.view), ' from ', h('a', { href: address('topics', { topic: claim.source }) }, claim.source),
    '. To change it, change its source or the view.'), () => {});
  return element;
}

/** Follows one topic until it ends, and then calls `ended`. @param {Context} context @param {Answer.Row} row @param {Action} ended */
function follow(context, row, ended) {
  const { path, type } = row;
  const [problem, info, view] = [problemText(), h('div'), valueView()];
  /** @type {Pick<Answer.Row, 'value' | 'version'>} */
  let newest = row;
  let described = '';
  const draw = perFrame(() => {
    if (freeze.isOn()) return;
    view.show(type, readable(newest.value));
    const pairs = [['Type', type], past.draw(newest.version), ['Version', newest.version], ...Object.entries(row.properties ?? {})];
    // Unchanged facts stay in the document, so that they can be selected and copied.
    if (described !== pairs.join()) fill(info, facts(pairs));
    described = pairs.join();
  });
  const [freeze, asWords] = [toggle('Freeze', draw), toggle('Binary as text', draw)];
  /** Events have binary values as bytes, and answers have them in base64. @param {unknown} value */
  const readable = (value) =>
    (asWords.isOn() ? asText(typeof value === 'string' ? Uint8Array.from(atob(value), (letter) => letter.charCodeAt(0)) : value, true) : value);
  const past = history(context.read, row, readable, draw);
  const stop = context.watch(`>${path}`, (event) => {
    if (event.type === 'unsubscribed') ended();
    if (event.type !== 'value') return;
    past.take(event);
    // A transient value is only sent, and the topic keeps the value that it had.
    if (!event.transient) show(event);
  }, into(problem));

  /** Shows a value, unless a later one is there. @param {Pick<Answer.Row, 'value' | 'version'>} now */
  function show(now) {
    if (now.version && (!newest.version || isLater(now.version, newest.version))) newest = now;
    draw();
  }

  const origin = row.derived && originOf(context, path);
  const acts = !origin && [act('Set …', 'UPDATE_TOPIC', () => set(context, path), problem),
    act('Remove …', 'MODIFY_TOPIC', () => remove(context, `>${path}`), problem)];
  const content = [info, origin, past.chart, view.element,
    h('div', { class: 'bar' }, acts, freeze, type === 'binary' && asWords, shell(context, path)), problem, past.element];
  return { id: row.topic, content, show, stop };
}

/** @param {Context} context */
export function topic(context) {
  const [element, heading, body] = [h('section', { class: 'detail' }), h('h2'), h('div')];
  /** @type {string | undefined} */
  let shown;
  /** @type {ReturnType<typeof follow> | undefined} */
  let followed;
  const piece = live(body, () => context.read({ fetch: { selector: `>${shown}`, values: 0, properties: true } }), ({ rows: [row] }) => {
    // A topic that was removed and added again is another one, perhaps of another type.
    if (!row || row.topic !== followed?.id) {
      followed?.stop?.();
      followed = row && follow(context, row, restart);
      fill(body, followed?.content ?? h('p', 'There is no topic at this path.'));
    }
    followed?.show(row);
  });

  function restart() {
    followed?.stop?.();
    followed = undefined;
    piece.restart();
  }

  return {
    element,
    /** Shows a topic, or none. @param {string} [path] */
    show(path) {
      if (path === shown) return;
      shown = path;
      fill(heading, path);
      fill(element, path && [heading, piece.element]);
      restart();
      // On a narrow screen, the topic is below the tree. It needs its height before its content has arrived.
      const isBelow = element.offsetTop > /** @type {HTMLElement} */ (element.previousElementSibling).offsetTop;
      element.style.minHeight = isBelow ? '100vh' : '';
      if (isBelow) element.scrollIntoView();
    },
  };
}
