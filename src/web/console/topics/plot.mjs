// The chart of a topic whose values are numbers, or JSON with numeric fields.

import { chart } from '../parts/chart.mjs';
import { field, h } from '../parts/dom.mjs';

/** Fields of one value that can be chosen. */
const FIELDS_MAX = 100;
const DEPTH_MAX = 3;
const [PLAIN, SCIENTIFIC] = /** @type {const} */ (['standard', 'scientific'])
  .map((notation) => new Intl.NumberFormat('en', { notation, maximumSignificantDigits: 12 }));

/** @type {Print} */
const print = (value = 0) => (value && !(Math.abs(value) >= 1e-6 && Math.abs(value) < 1e12) ? SCIENTIFIC : PLAIN).format(value);
/** @param {unknown} value */
const isNumber = (value) => typeof value === 'bigint' || Number.isFinite(value);

/** The keys that lead to each number in a value. @param {unknown} value @param {string[]} keys @returns {string[][]} */
export function numeric(value, keys = []) {
  if (isNumber(value)) return [keys];
  if (!value || typeof value !== 'object' || value instanceof Uint8Array || keys.length === DEPTH_MAX) return [];
  return Object.entries(value).slice(0, FIELDS_MAX).flatMap(([key, member]) => numeric(member, [...keys, key])).slice(0, FIELDS_MAX);
}

/** @param {string} type */
export function plot(type) {
  const figure = chart('Values over time', print, true);
  const chosen = h('select', { onchange: () => show(shown) });
  const chooser = h('div', { class: 'bar' }, field('Field in the chart', chosen));
  const element = h('div', { hidden: true }, figure.element, chooser);
  /** Fields stay when a value lacks them. @type {Map<string, string[]>} */
  const fields = new Map();
  /** @type {Timed[]} */
  let shown = [];
  /** @type {WeakMap<Timed, unknown>} */
  const parsed = new WeakMap();

  /** A chart needs numbers, and may round them. @param {Timed} one */
  function valueOf(one) {
    if (type !== 'json' || typeof one.value !== 'string') return one.value;
    if (!parsed.has(one)) parsed.set(one, JSON.parse(one.value));
    return parsed.get(one);
  }

  /** @param {Timed[]} newestFirst */
  function show(newestFirst) {
    shown = newestFirst;
    const sample = shown.find((one) => (valueOf(one) ?? null) !== null);
    for (const keys of numeric(sample && valueOf(sample))) {
      const name = JSON.stringify(keys);
      if (fields.has(name) || fields.size === FIELDS_MAX) continue;
      fields.set(name, keys);
      chosen.append(h('option', { value: name }, keys.join('.') || 'value'));
    }
    element.hidden = !fields.size;
    chooser.hidden = fields.size < 2;
    const keys = fields.get(chosen.value);
    if (!keys) return;
    /** @type {Point[]} */
    const points = [];
    for (const one of shown) {
      const [{ time }, value] = [one, valueOf(one)];
      const member = keys.reduce((within, key) => /** @type {Record<string, unknown> | undefined} */ (within)?.[key], value);
      if (isNumber(member) && !Number.isNaN(time)) points.push([time, Number(member)]);
    }
    points.reverse().sort(([one], [other]) => one - other);
    figure.show([[keys.join('.') || 'Newest', points]], points[0]?.[0] ?? Date.now(), points.at(-1)?.[0] ?? Date.now());
  }

  return { element, show };
}
