// Values of topics: as text, and JSON as a tree that can be folded, with what has changed marked.

import { fill, h } from './dom.mjs';

/** Members of one JSON array or object that are shown. */
const MEMBERS_MAX = 200;

/** A value as text that can be edited: binary as base64. @param {unknown} value */
export function print(value) {
  if (value === undefined) return 'no value';
  if (value instanceof Uint8Array) return btoa(Array.from(value, (byte) => String.fromCharCode(byte)).join(''));
  return typeof value === 'object' ? JSON.stringify(value) : String(value);
}

/** If `wanted`, a binary value that is valid UTF-8 as its text; any other value as it is. @param {unknown} value @param {boolean} wanted */
export function asText(value, wanted) {
  if (!wanted || !(value instanceof Uint8Array)) return value;
  try {
    return new TextDecoder('utf-8', { fatal: true }).decode(value);
  } catch {
    return value;
  }
}

/** A value on one line. @param {unknown} value */
export function line(value) {
  const text = print(value);
  return text.length > 200 ? `${text.slice(0, 200)}…` : text;
}

/**
 * Numbers that a browser would round are sent as they were written, where the browser can do that.
 * @type {(key: string, value: unknown, context?: { source: string }) => unknown}
 */
const exact = (_, value, context) =>
  typeof value === 'number' && JSON.rawJSON && context && String(value) !== context.source ? JSON.rawJSON(context.source) : value;

/** A text as the value of a topic of this type, in the form of commands. @param {string} type @param {string} text */
export function typed(type, text) {
  if (type === 'json') return { json: JSON.parse(text, exact) };
  const number = text.trim() ? Number(text) : NaN;
  const isNumber = type === 'double' ? Number.isFinite(number) : type === 'int64' && Number.isSafeInteger(number);
  return { [type]: isNumber ? number : text };
}

/** Shows the values of one topic, one after the other. */
export function valueView() {
  const element = h('div', { class: 'value' });
  /** @type {Map<string, boolean>} */
  const folded = new Map();
  /** @type {unknown} */
  let before;

  /** @param {unknown} value */
  function show(value) {
    const focused = /** @type {HTMLElement | null} */ (document.activeElement)?.dataset.at;
    fill(element, part(value, before === undefined ? value : before, '', ''));
    if (focused) /** @type {HTMLElement | null} */ (element.querySelector(`[data-at="${CSS.escape(focused)}"]`))?.focus();
    before = value;
  }

  /**
   * A member with its name; the members of a folded one are made when it is opened.
   * @type {(value: unknown, former: unknown, name: string, at: string) => Element}
   */
  function part(value, former, name, at) {
    const label = name && [h('b', name), ': '];
    if (value === null || typeof value !== 'object' || value instanceof Uint8Array) {
      return h('span', { class: print(value) !== print(former) && 'changed' }, label, at ? JSON.stringify(value) : print(value));
    }
    const names = Object.keys(value);
    const [now, then] = /** @type {(Record<string, unknown> | undefined)[]} */ ([value, former]);
    const members = h('ul');
    const build = () => fill(members, names.slice(0, MEMBERS_MAX).map((key) => h('li', part(now?.[key], then?.[key], key, `${at}/${key}`))),
      names.length > MEMBERS_MAX && h('li', `… ${names.length - MEMBERS_MAX} more`));
    const usual = at.split('/').length < 4;
    const open = folded.get(at) ?? usual;
    if (open) build();
    return h('details', { open, ontoggle: (event) => {
      const target = /** @type {HTMLDetailsElement} */ (event.target);
      if (target.open === usual) folded.delete(at);
      else folded.set(at, target.open);
      if (target.open && !members.firstChild) build();
    } }, h('summary', { 'data-at': at || '/' }, label, Array.isArray(value) ? `[${names.length}]` : `{${names.length}}`), members);
  }

  return { element, show };
}
