// Which paths a selector matches.

import { QuorateError } from '../errors.mjs';
import { patternOf } from './patterns.mjs';

const WILDCARDS = ['+', '*', '#'];
/** A segment that matches only its own text. */
const LITERAL_SEGMENT = /^(?:[^\\^$.*+?()[\]{}|]|\\[^a-zA-Z\d])*$/;

/** @param {string} text */
const quoted = (text) => text.replace(/[\\^$.*+?()[\]{}|]/g, '\\$&');

/** The paths above a path. @param {string} path */
export function ancestorsOf(path) {
  const ancestors = [];
  for (let end = path.indexOf('/'); end >= 0; end = path.indexOf('/', end + 1)) ancestors.push(path.slice(0, end));
  return ancestors;
}

/** Refuses the wildcards of MQTT and of shells. They make a legal path, which would select nothing. @param {string} selector */
export function withoutWildcards(selector) {
  if (typeof selector !== 'string') throw new TypeError(`a selector must be a string, not ${typeof selector}`);
  const levels = selector.split('/');
  const hasKind = /^[>?*#]./s.test(selector);
  if (hasKind || !levels.some((level) => WILDCARDS.includes(level))) return selector;
  const reach = levels.at(-1) === '#' ? '//' : '';
  if (reach && levels.length > 1) levels.pop();
  const meant = `?${levels.map((level) => (WILDCARDS.includes(level) ? '.*' : quoted(level) || '%')).join('/')}${reach}`;
  throw new QuorateError(309, `selectors do not have the wildcards of ${selector}; write '${meant}', or '>${selector}' for the topic with this path`);
}

/** The members of a selector set, or the selector itself. @param {string} selector @returns {Own.Member[]} */
export function membersOf(selector) {
  // Of a run of slashes the last four separate.
  const texts = selector.startsWith('#') ? selector.split(/\/{4}(?!\/)/) : [selector];
  return texts.map((text) => memberOf(text.replace(/^#+/, '')));
}

/** @param {string} selector @returns {Own.Member} */
function memberOf(selector) {
  // Nothing, one or two slashes at the end: the matching path, what is below, or both.
  const [, kind, text, { length: reach }] = /** @type {string[]} */ (/^([?*]?)(.*?)(\/{0,2})$/s.exec(selector));
  if (kind === '?') return splitMemberOf(text.split('/'), reach);
  if (kind === '*') {
    const whole = patternOf(text);
    // A quantifier could make the slash before it optional.
    const root = text.includes('|') ? '' : (/^[\w/-]*(?=\/[\w.[])/.exec(text)?.[0] ?? '');
    return { root, selects: (path) => (reach !== 1 && whole.test(path)) || (reach > 0 && ancestorsOf(path).some((above) => whole.test(above))) };
  }
  const root = selector.replace(/^>?\/?|\/$/g, '');
  return { root, isPath: true, selects: (path) => path === root };
}

/** @param {string[]} segments @param {number} reach @returns {Own.Member} */
function splitMemberOf(segments, reach) {
  const parts = segments.map((segment) => (LITERAL_SEGMENT.test(segment) ? segment.replace(/\\(.)/gs, '$1') : patternOf(segment)));
  const end = parts.findIndex((part) => typeof part !== 'string');
  /** @param {string} path */
  const selects = (path) => {
    let start = 0;
    for (const part of parts) {
      if (start > path.length) return false;
      const slash = path.indexOf('/', start);
      const name = path.slice(start, slash < 0 ? path.length : slash);
      if (typeof part === 'string' ? part !== name : !part.test(name)) return false;
      start += name.length + 1;
    }
    const isBelow = start <= path.length;
    return reach === 2 || isBelow === (reach === 1);
  };
  return { root: (end < 0 ? parts : parts.slice(0, end)).join('/'), isPath: end < 0 && reach === 0, selects };
}

/** False only if no path can match both selectors. @param {string} left @param {string} right */
export function mayOverlap(left, right) {
  const [shorter, longer] = [left, right].map(literalPrefix).sort();
  return longer.startsWith(shorter);
}

/** @param {string} selector */
function literalPrefix(selector) {
  if (selector.includes('|')) return '';
  // A quantifier makes the character before it optional.
  return /^[>?*]?\/?([\w/-]*)(?![?*{])/.exec(selector)?.[1].replace(/\/+$/, '') ?? '';
}

/** @type {Api.Below} */
export function below(path) {
  return `?${quoted(path.replace(/^\/|\/$/g, ''))}/`;
}
