// A line chart over time, one line for each node, on a canvas. Its legend has the newest values as text.

import { fill, h } from './dom.mjs';

/** Lines differ in their dashes too, not only in colour. */
const DASHES = [[], [6, 3], [2, 2], [8, 2, 2, 2], [1, 3], [10, 4], [4, 1]];
/** A longer time without a point is a gap: the node was away. */
const GAP_MS = 15000;

/** `print` makes text of a value. @param {string} title @param {Print} print */
export function chart(title, print) {
  const canvas = h('canvas', { role: 'img', 'aria-label': `${title}; the newest values follow` });
  const legend = h('ul', { class: 'legend' });

  /**
   * `lines`: names and points, which are pairs of a time in milliseconds and a value.
   * @param {[string, Point[]][]} lines @param {number} begin @param {number} end
   */
  function show(lines, begin, end) {
    const keys = lines.map(([name, points], at) => h('li', { class: `line${at % DASHES.length}` }, `${name} ${print(points.at(-1)?.[1])}`));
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
    const top = ceiling(Math.max(0, ...lines.flatMap(([, points]) => points.map(([, value]) => value))));
    const x = (/** @type {number} */ time) => ((time - begin) / (end - begin)) * width;
    const y = (/** @type {number} */ value) => height - 16 - (value / top) * (height - 30);
    for (const value of [0, top / 2, top]) {
      pen.fillRect(0, y(value), width, 0.5);
      pen.fillText(print(value), 2, y(value) - 3);
    }
    pen.fillText(`${Math.round((end - begin) / 60000)} min ago`, 2, height - 3);
    pen.fillText('now', width - 24, height - 3);
    pen.lineWidth = 1.5;
    lines.forEach(([, points], at) => {
      pen.strokeStyle = getComputedStyle(keys[at]).borderLeftColor;
      pen.setLineDash(DASHES[at % DASHES.length]);
      pen.beginPath();
      points.forEach(([time, value], place) => {
        if (time - points[place - 1]?.[0] < GAP_MS) pen.lineTo(x(time), y(value));
        else pen.moveTo(x(time), y(value));
      });
      pen.stroke();
    });
  }

  return { element: h('figure', h('figcaption', title), canvas, legend), show };
}

/** The next number that is 1, 2 or 4 times a power of ten. @param {number} value */
function ceiling(value) {
  const power = 10 ** Math.floor(Math.log10(value || 1));
  return ([1, 2, 4].find((factor) => factor * power >= value) ?? 10) * power;
}
