// Positions in the log, as the texts that nodes send.

const DOT = 46;

/** Where the number at this place ends. @param {string} position @param {number} at */
function numberEnd(position, at) {
  let end = at;
  while (end < position.length && position.charCodeAt(end) !== DOT) end += 1;
  return end;
}

/** Negative if `left` comes first, for positions such as "78.3" and "78.3.2". None is the lowest. */
export function order(left = '', right = '') {
  if (left === right) return 0;
  const shared = Math.min(left.length, right.length);
  let at = 0;
  while (at < shared && left.charCodeAt(at) === right.charCodeAt(at)) at += 1;
  if (at === shared) return left.length - right.length;
  // Numbers have no leading zeros, so the longer one is larger.
  return numberEnd(left, at) - numberEnd(right, at) || left.charCodeAt(at) - right.charCodeAt(at);
}

/** @type {<T extends Position | undefined>(left: T, right: T) => T} */
export const lower = (left, right) => (order(left, right) < 0 ? left : right);
/** @type {typeof lower} */
export const higher = (left, right) => (order(left, right) < 0 ? right : left);
/** @param {Position} position */
export const indexOf = (position) => position.slice(0, numberEnd(position, numberEnd(position, 0) + 1));

/** An entry has at most 65,536 commands. @param {Position} index @param {number} steps */
export function later(index, steps) {
  const dot = index.indexOf('.');
  const sum = Number(index.slice(dot + 1)) + steps;
  return `${Number(index.slice(0, dot)) + (sum >> 16)}.${sum % 65_536}`;
}
