// Values that the operator types, in the form of commands. Nothing is rounded or rewritten on the way.

import { h } from '../parts/dom.mjs';

const LINE_END = /\r\n?|\n/g;

/** A textarea, which turns every line end into LF, and `text()`, which restores the line ends of the original. @param {string} original */
export function editor(original) {
  const input = h('textarea', { rows: 10, spellcheck: 'false' });
  input.value = original;
  const [lines, ends] = [original.split(LINE_END), original.match(LINE_END) ?? []];

  function text() {
    const now = input.value.split('\n');
    if (new Set(ends).size < 2 || now.length === 1) return now.join(ends[0] ?? '\n');
    const restored = now.map((one, at) => one + (ends[at] ?? '')).join('');
    // After other edits it is unknown which end belongs to which line. An emptied line can also join a CR and an LF.
    const isInPlace = now.length === lines.length && now.filter((one, at) => one !== lines[at]).length < 2;
    if (isInPlace && restored.replace(LINE_END, '\n') === input.value) return restored;
    throw new Error('This value has several kinds of line ends, which this edit would change. Edit within one line, or use the command line.');
  }

  return { input, text };
}

/** Each function throws, or gives undefined, if the text is no value of its type. @type {Record<string, [string, (text: string) => object | undefined]>} */
const TYPES = {
  json: ['valid JSON', (text) => {
    // This only checks the syntax.
    JSON.parse(text);
    return { json_text: text };
  }],
  string: ['a text', (text) => ({ string: text })],
  int64: ['an int64. Enter a whole number from -9223372036854775808 to 9223372036854775807', (text) =>
    (/^\s*[-+]?\d+\s*$/.test(text) && BigInt.asIntN(64, BigInt(text)) === BigInt(text) ? { int64: `${BigInt(text)}` } : undefined)],
  double: ['a double. Enter a number such as 1.5 or 2e-3, or NaN, Infinity or -Infinity', (text) => {
    if (/^\s*(NaN|-?Infinity)\s*$/.test(text)) return { double: text.trim() };
    const number = /^\s*[-+]?(\d+\.?\d*|\.\d+)(e[-+]?\d+)?\s*$/i.test(text) ? Number(text) : NaN;
    return Number.isFinite(number) ? { double: Object.is(number, -0) ? '-0' : number } : undefined;
  }],
  binary: ['base64. Enter the bytes in base64 with its padding, such as aGk= for the text hi', (text) => {
    const binary = text.replace(LINE_END, '').trim();
    return btoa(atob(binary)) === binary ? { binary } : undefined;
  }],
};

/** A text as the value of a topic of this type. @param {string} type @param {string} text */
export function typed(type, text) {
  const [expected, convert] = TYPES[type];
  if (/\p{Cs}/u.test(text)) throw new Error('The value contains half of a character. Remove it.');
  let reason = '';
  try {
    const value = convert(text);
    if (value) return value;
  } catch (error) {
    if (type === 'json') reason = `: ${/** @type {Error} */ (error).message}`;
  }
  throw new Error(`The value is not ${expected}${reason}.`);
}
