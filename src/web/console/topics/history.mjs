// The values that a topic has had, or the events of a time series, with their chart. A click on a row opens its value.

import { button, clock, h, problemText, say } from '../parts/dom.mjs';
import { live } from '../parts/live.mjs';
import { plot } from './plot.mjs';
import { records } from '../parts/records.mjs';
import { table } from '../parts/table.mjs';
import { line, valueView } from '../parts/value.mjs';

const PAGE_VALUES = 50;
/** A node searches a limited part of the log for one answer, which may therefore be empty. One search takes at most this many answers. */
const ANSWERS_MAX = 32;
/** The newest events of a time series that are shown. */
const SERIES_EVENTS = 1000;

/**
 * `readable(value)` gives a value as it is to be shown, and `changed` is called when there is something new to draw.
 * @param {Context['read']} read @param {Answer.Row} row @param {(value: unknown) => unknown} readable @param {Action} changed
 */
export function history(read, { path, type, properties, version }, readable, changed) {
  const isSeries = properties?.TIME_SERIES?.toLowerCase() === 'true';
  /** @type {Records<Timed>} */
  let found = records();
  /** @type {Kept<Timed>[]} */
  let shown = [];
  /** @type {Position | undefined} */
  let next;
  let isPurged = false;
  /** The list is read again while fewer changes are loaded than have happened. */
  let [changes, loaded] = [1, 0];
  const [figure, problem, end] = [plot(type), problemText(), h('p', { class: 'quiet' })];
  const name = isSeries ? 'Sequence' : 'Version';
  /** @type {Table.Column<Kept<Timed>>[]} */
  const author = isSeries ? [['Author', 'author']] : [];
  /** @type {Table<Kept<Timed>>} */
  const list = table(isSeries ? 'Events' : 'Values', [
    [name, 'key', { href: () => location.hash }], ...author, ['Time', (one) => clock(one.time)], ['Value', (one) => line(type, readable(one.value))],
  ], { key: (one) => one.key, long: true });
  const more = button('Older values', () => older(next).then(changed), problem);
  const piece = live([list.element, end, more, problem], async () => {
    const wanted = changes;
    if (loaded < wanted) await (isSeries ? series() : older());
    loaded = wanted;
  }, changed, isSeries ? 2000 : undefined);

  list.element.addEventListener('click', (event) => {
    const key = /** @type {Element} */ (event.target).closest('tbody tr')?.firstChild?.textContent;
    const one = shown.find((kept) => kept.key === key);
    if (!one) return;
    event.preventDefault();
    const [view, title] = [valueView(), `${name} ${key} of ${path}`];
    view.show(type, readable(one.value));
    const dialog = h('dialog', { 'aria-label': title, onclose: () => dialog.remove() }, h('h2', title), h('p', clock(one.time)), view.element,
      h('button', { type: 'button', onclick: () => dialog.close() }, 'Close'));
    document.body.append(dialog);
    dialog.showModal();
  });

  /** A page of values from the log; without a place, the newest ones. @param {Position} [from] */
  async function older(from) {
    const own = found;
    for (let [left, answers] = [PAGE_VALUES, 0]; left > 0 && answers < ANSWERS_MAX && (from || !answers); answers += 1) {
      const page = await read({ history: { path, newest_first: true, limit: left, from: from && { command: from } } });
      if (own !== found) return;
      for (const { index, wall_time_ms: time, value } of page.values) found.add(index, { time, value });
      left -= page.values.length;
      [from, next, isPurged] = [page.next, page.next, Boolean(page.purged_before)];
    }
  }

  /** The events have their own timestamps, and outlive the log. */
  async function series() {
    const { events } = await read({ time_series: { path, query: { values: {} }, limit: SERIES_EVENTS } });
    // An edit has the time at which it was made. Its value belongs at the time of its original, which needs a permission.
    const from = events.find((event) => event.original !== undefined)?.original;
    const query = { edits: { of: { from: { sequence: from } }, all: false } };
    const originals = from === undefined ? undefined : await read({ time_series: { path, query } }).catch(() => undefined);
    const times = new Map([...events, ...(originals?.events ?? [])].map((event) => [event.sequence, event.timestamp_ms]));
    found = records();
    for (const { sequence, original = sequence, author: by, value } of events) {
      found.add(undefined, { order: original, time: times.get(original) ?? NaN, author: by, value }, `${original}`);
    }
  }

  return {
    element: piece.element,
    chart: figure.element,
    /** Continues the list with a live value. @param {{ value: unknown, version: Position, initial: boolean, transient?: boolean }} event */
    take(event) {
      // An event of a series may be an edit of any earlier one.
      if (isSeries) changes += 1;
      else if (event.transient) return;
      else if (!event.initial) found.add(event.version, { time: Date.now(), value: event.value });
      else if (event.version !== version) {
        // Values may have been missed. The log has them, with their times.
        [found, changes] = [records(), changes + 1];
        piece.restart();
      }
      ({ version } = event);
    },
    /** Draws the list and the chart. Gives the name and the time of the change with this version. @param {Position} [newest] */
    draw(newest) {
      shown = found.newestFirst();
      figure.show(shown);
      list.show(shown, next ? 'None in the newest part of the log.' : isPurged && 'None is left in the log.');
      more.hidden = !next;
      say(end, !next && isPurged && shown.length ? 'Older values are no longer in the log.' : '');
      const last = isSeries ? shown[0] : shown.find((one) => one.position === newest);
      return [isSeries ? 'Last event' : 'Last set', last && clock(last.time)];
    },
  };
}
