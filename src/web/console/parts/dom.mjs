// Elements, and numbers and times as text. The listener's Content-Security-Policy allows no inline styles.

import { sentence } from './errors.mjs';

/**
 * An element. Attributes may be left out; names that begin with `on` are listeners. Attributes and children that are
 * undefined, null or false do not count.
 * @type {Dom.Make}
 */
export function h(name, attributes, ...children) {
  const element = document.createElement(name);
  if (attributes?.constructor !== Object) children.unshift(/** @type {Child} */ (attributes));
  else for (const [key, value] of Object.entries(attributes)) {
    if (key.startsWith('on')) element.addEventListener(key.slice(2), value);
    else if ((value ?? false) !== false) element.setAttribute(key, value === true ? '' : value);
  }
  fill(element, children);
  return element;
}

/** Replaces what is in an element. @param {Element} element @param {Child[]} children */
export function fill(element, ...children) {
  const all = /** @type {unknown[]} */ (children).flat(Infinity).filter((child) => child || child === 0);
  element.replaceChildren(.../** @type {Node[]} */ (all));
}

/** Keeps a text that has not changed, which would otherwise be read aloud again. @param {Element} element @param {string} text */
export function say(element, text) {
  if (element.textContent !== text) fill(element, text);
}

/** A function that draws at most once per animation frame, however often it is called. @param {Action} draw */
export function perFrame(draw) {
  /** @type {number | undefined} */
  let frame;
  return () => {
    frame ??= requestAnimationFrame(() => {
      frame = undefined;
      draw();
    });
  };
}

/** For errors. */
export const problemText = () => h('p', { class: 'problem', role: 'alert' });

/** What is done with an error: its text is shown there. @type {(place: Element) => Failed} */
export const into = (place) => (error) => fill(place, sentence(error));

/**
 * A form in one line; `submit` is called in place of what a browser does.
 * @type {(submit: (event: SubmitEvent) => void, ...children: Child[]) => Element}
 */
export const bar = (submit, ...children) =>
  h('form', { class: 'bar', onsubmit: (event) => {
    event.preventDefault();
    submit(event);
  } }, children);

/**
 * Runs an action, and not twice at a time; its error is shown in `problem`.
 * @param {Element} control @param {Action} action @param {Element} problem
 */
export async function attempt(control, action, problem) {
  if (control.ariaDisabled) return;
  // One that is really disabled loses the focus, which a dialog could not give back.
  control.ariaDisabled = 'true';
  fill(problem);
  await Promise.resolve().then(action).catch(into(problem));
  control.ariaDisabled = null;
}

/**
 * The kind `danger` marks an action that cannot be undone.
 * @param {string} text @param {Action} action @param {Element} problem @param {'danger'} [kind]
 */
export function button(text, action, problem, kind) {
  const element = h('button', { type: 'button', class: kind, onclick: () => void attempt(element, action, problem) }, text);
  return element;
}

/** A button that stays pressed; `isOn` says whether it is. @param {string} text @param {Action} changed */
export function toggle(text, changed) {
  const element = h('button', { type: 'button', 'aria-pressed': 'false', onclick: () => {
    element.ariaPressed = String(!isOn());
    changed();
  } }, text);
  const isOn = () => element.ariaPressed === 'true';
  return Object.assign(element, { isOn });
}

/** A control with its label. @param {string} label @param {Child} control @param {string} [hint] */
export const field = (label, control, hint) => h('label', { class: 'field' }, h('span', label), control, hint && h('small', hint));

/**
 * A select element. Options: texts, or pairs of value and text.
 * @param {(string | number | string[])[]} options @param {Dom.Attributes} [attributes]
 */
export const choice = (options, attributes) =>
  h('select', attributes, options.map((option) => [option].flat()).map(([value, text = value]) => h('option', { value }, text)));

/** Names and values. @param {Child[][]} pairs */
export const facts = (pairs) => h('dl', pairs.map(([name, value]) => h('div', h('dt', name), h('dd', value ?? '–'))));

/** What one page shows, below its title. @param {string} title @param {Child[]} children */
export const article = (title, ...children) => h('article', h('h1', { tabindex: -1 }, title), children);

const NUMBERS = new Intl.NumberFormat('en', { maximumFractionDigits: 1 });

/** @type {Print} */
export const count = (value = NaN) => (Number.isFinite(value) ? NUMBERS.format(value) : '–');

/** @type {Print} */
export function bytes(value = NaN) {
  const power = Math.min(4, Math.floor(Math.log2(Math.max(value, 1)) / 10));
  return Number.isFinite(value) ? `${count(value / 1024 ** power)} ${['B', 'KiB', 'MiB', 'GiB', 'TiB'][power]}` : '–';
}

/** @param {number} number @param {string} noun */
export const counted = (number, noun) => `${count(number)} ${noun}${number === 1 ? '' : 's'}`;

/** A duration in its two largest units, such as 1 min 30 s. @param {number} [ms] */
export function span(ms = NaN) {
  if (!Number.isFinite(ms)) return '–';
  /** @type {[number, string][]} */
  const units = [[86400000, 'd'], [3600000, 'h'], [60000, 'min'], [1000, 's']];
  const [[size, unit] = [1, 'ms'], [smaller, second] = [Infinity, '']] = units.filter(([least]) => ms >= least);
  const rest = Math.floor((ms % size) / smaller);
  return `${Math.max(0, Math.floor(ms / size))} ${unit}${rest > 0 ? ` ${rest} ${second}` : ''}`;
}

/** A point in time: the time of day, with the date if that is not today's. @param {number} ms */
export function clock(ms) {
  const time = new Date(ms);
  if (Number.isNaN(time.getTime())) return '–';
  const text = time.toLocaleTimeString('en-GB');
  return time.toDateString() === new Date().toDateString() ? text : `${time.toLocaleDateString('sv')} ${text}`;
}
