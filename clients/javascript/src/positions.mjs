// Positions in the log, as the texts that nodes send.

/** The order of positions such as "78.3" and "78.3.2"; none is the lowest. */
export const rank = (position = '') => position.split('.').map((part) => part.padStart(15, '0')).join();
/** @type {<T extends Position | undefined>(left: T, right: T) => T} */
export const lower = (left, right) => (rank(left) < rank(right) ? left : right);
/** @type {typeof lower} */
export const higher = (left, right) => (rank(left) < rank(right) ? right : left);
/** @param {Position} position */
export const indexOf = (position) => position.split('.', 2).join('.');

/** An entry has at most 65,536 commands. @param {Position} index @param {number} steps */
export function later(index, steps) {
  const [entry, offset] = index.split('.').map(Number);
  const sum = offset + steps;
  return `${entry + (sum >> 16)}.${sum % 65_536}`;
}
