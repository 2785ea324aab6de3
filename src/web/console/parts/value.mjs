// Values of topics: as text, and JSON as a tree that can be folded, with what has changed marked. A value of type json is its text.

import { count, fill, h } from './dom.mjs';
import { compact, members } from '../topics/json.mjs';

/** The members of a JSON array or object are shown in steps of this size. */
const MEMBERS_STEP = 200;
const LINE_LETTERS = 200;
/** JSON is unfolded to this depth at first. */
const OPEN_DEPTH = 3;

/** A value as text that can be edited: binary as base64. @param {unknown} value */
export function print(value) {
  if (value === undefined || value === null) return 'no value';
  if (value instanceof Uint8Array) return btoa(Array.from(value, (byte) => String.fromCharCode(byte)).join(''));
  return Object.is(value, -0) ? '-0' : String(value);
}

/** If `wanted`, a binary value that is valid UTF-8 as its text; any other value as it is. @param {unknown} value @param {boolean} wanted */
export function asText(value, wanted) {
  if (!wanted || !(value instanceof Uint8Array)) return value;
  try {
    return new TextDecoder('utf-8', { fatal: true, ignoreBOM: true }).decode(value);
  } catch {
    return value;
  }
}

/** The beginning of a value, on one line. @param {string | undefined} type @param {unknown} value */
export function line(type, value) {
  const whole = print(value);
  const start = whole.slice(0, 20 * LINE_LETTERS);
  const text = type === 'json' && typeof value === 'string' ? compact(start) : start.replace(/\r\n?|\n/g, '↵');
  return text.length > LINE_LETTERS || start !== whole ? `${text.slice(0, LINE_LETTERS)}…` : text;
}

/** The members of a JSON text by an identifier that also distinguishes repeated keys. @param {Member[]} list */
function identified(list = []) {
  /** @type {Map<string, number>} */
  const seen = new Map();
  return new Map(list.map((member) => {
    seen.set(member.name, (seen.get(member.name) ?? 0) + 1);
    return [`"${member.name}"${seen.get(member.name)}`, member];
  }));
}

/** Shows the values of one topic, one after the other. */
export function valueView() {
  const element = h('div', { class: 'value' });
  /** The operator's choices outlive a value: which members are open, and how many of their members are shown. @type {Map<string, boolean>} */
  const opened = new Map();
  /** @type {Map<string, number>} */
  const lengths = new Map();
  /** @type {string | undefined} */
  let before;

  /** @param {string | undefined} type @param {unknown} value */
  function show(type, value) {
    const text = print(value);
    if (text === before) return;
    const focused = /** @type {HTMLElement | null} */ (document.activeElement)?.dataset.at;
    fill(element, type === 'json' ? part(text.trim(), (before ?? text).trim(), false, '/', 0) : leaf(text, before ?? text, false));
    if (focused) /** @type {HTMLElement | null} */ (element.querySelector(`[data-at="${CSS.escape(focused)}"]`))?.focus();
    before = text;
  }

  /** @type {(text: string, former: string | undefined, label: Child) => Element} */
  const leaf = (text, former, label) => h('span', { class: text !== former && 'changed' }, label, text);

  /**
   * A member with its label; the members of a folded one are made when it is opened.
   * @type {(text: string, former: string | undefined, label: Child, at: string, depth: number) => Element}
   */
  function part(text, former, label, at, depth) {
    const found = members(text);
    if (!found) return leaf(text, former, label);
    const { isArray, list: { length } } = found;
    const items = h('ul');
    const build = () => {
      const [now, then, end] = [identified(found.list), identified(members(former ?? '')?.list), lengths.get(at) ?? MEMBERS_STEP];
      const more = () => {
        lengths.set(at, 2 * end);
        build();
      };
      fill(items, [...now].slice(0, end).map(([id, member]) =>
        h('li', part(member.text, then.get(id)?.text, [h('b', member.name || '""'), ': '], at + id, depth + 1))),
      length > end && h('li', h('button', { type: 'button', onclick: more }, `Show ${count(Math.min(end, length - end))} more of ${count(length)}`)));
    };
    const usual = depth < OPEN_DEPTH;
    const open = opened.get(at) ?? usual;
    if (open) build();
    return h('details', { open, ontoggle: (event) => {
      const target = /** @type {HTMLDetailsElement} */ (event.target);
      if (target.open === usual) opened.delete(at);
      else opened.set(at, target.open);
      if (target.open && !items.firstChild) build();
    } }, h('summary', { 'data-at': at }, label, isArray ? `[${length}]` : `{${length}}`), items);
  }

  return { element, show };
}
