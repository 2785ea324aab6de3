// A line chart over time on a canvas. Its legend has the newest values as text.

import { bytes, clock, fill, h } from './dom.mjs';

/** Lines differ in their dashes too, not only in colour. */
const DASHES = [[], [6, 3], [2, 2], [8, 2, 2, 2], [1, 3], [10, 4], [4, 1]];
/** A longer time without a point is a gap: the node was away. */
const GAP_MS = 15000;
/** Up to this number of points, each value of a topic is marked. */
const DOTS_MAX = 60;

/**
 * `print` makes text of a value. The chart of a topic has no gaps, and its axis need not include zero.
 * @param {string} title @param {Print} print @param {boolean} [isOfTopic]
 */
export function chart(title, print, isOfTopic) {
  const canvas = h('canvas', { role: 'img', 'aria-label': `${title}; the newest values follow` });
  const legend = h('ul', { class: 'legend' });

  /** @param {Line[]} lines @param {number} begin @param {number} end */
  function show(lines, begin, end) {
    /** A node that is away has no current value. @param {Point} [point] */
    const newest = (point) => (point && (isOfTopic || end - point[0] < GAP_MS) ? print(point[1]) : '–');
    const keys = lines.map(([name, points], at) => h('li', { class: `line${at % DASHES.length}` }, `${name}: ${newest(points.at(-1))}`));
    fill(legend, keys.length ? keys : h('li', 'No data yet.'));
    const [width, height] = [canvas.clientWidth, canvas.clientHeight];
    canvas.width = width * devicePixelRatio;
    canvas.height = height * devicePixelRatio;
    const pen = canvas.getContext('2d');
    if (!pen) return;
    pen.scale(devicePixelRatio, devicePixelRatio);
    const { color, fontFamily } = getComputedStyle(canvas);
    pen.font = `11px ${fontFamily}`;
    pen.fillStyle = color;
    const values = lines.flatMap(([, points]) => points.map(([, value]) => value));
    const marks = ticks(isOfTopic ? values : [0, ...values], print === bytes);
    const [bottom, top] = [marks[0], marks[marks.length - 1]];
    const left = 6 + Math.max(...marks.map((value) => pen.measureText(print(value)).width));
    const x = (/** @type {number} */ time) => left + ((time - begin) / (end - begin || 1)) * (width - left - 3);
    const y = (/** @type {number} */ value) => height - 20 - ((value - bottom) / (top - bottom)) * (height - 28);
    pen.fillText(clock(begin), left, height - 3);
    pen.textAlign = 'right';
    pen.fillText(clock(end), width, height - 3);
    for (const value of marks) {
      pen.fillRect(left, y(value), width, 0.3);
      pen.fillText(print(value), left - 5, y(value) + 4);
    }
    pen.lineWidth = 1.5;
    lines.forEach(([, points], at) => {
      pen.strokeStyle = pen.fillStyle = getComputedStyle(keys[at]).borderLeftColor;
      pen.setLineDash(DASHES[at % DASHES.length]);
      pen.beginPath();
      points.forEach(([time, value], place) => {
        if (time - points[place - 1]?.[0] < (isOfTopic ? Infinity : GAP_MS)) pen.lineTo(x(time), y(value));
        else pen.moveTo(x(time), y(value));
        if (isOfTopic && points.length <= DOTS_MAX) pen.fillRect(x(time) - 2, y(value) - 2, 4, 4);
      });
      pen.stroke();
    });
  }

  return { element: h('figure', h('figcaption', title), canvas, legend), show };
}

/**
 * Round numbers for an axis that has room for all values. Those of bytes are round in KiB, MiB and so on.
 * @param {number[]} values @param {boolean} [areBytes]
 */
export function ticks(values, areBytes) {
  const [least, most] = values.length ? [Math.min(...values), Math.max(...values)] : [0, 0];
  // The division comes first, so that the largest doubles do not overflow.
  const wanted = most / 3 - least / 3 > Math.abs(most) * 1e-12 ? most / 3 - least / 3 : Math.abs(most) / 10 || 1;
  const power = 10 ** Math.floor(Math.log10(wanted));
  const step = areBytes ? 2 ** Math.max(0, Math.ceil(Math.log2(wanted))) : ([1, 2, 5].find((factor) => factor * power >= wanted) ?? 10) * power;
  const first = Math.floor(least / step);
  return Array.from({ length: Math.min(5, Math.max(1, Math.ceil(most / step) - first)) + 1 || 2 }, (_, at) => (first + at) * step);
}
