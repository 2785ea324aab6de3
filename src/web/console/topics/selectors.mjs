// Selectors that the console makes.

export const ALL = '?.*//';
const SET_MEMBERS_MAX = 256;
const SET_BYTES_MAX = 8000;
const SEPARATOR = '////>';

/**
 * Selectors for exactly these paths, each within the limits of a set. A path needs no escaping: it is literal after `>`, and it has
 * no empty part, so it cannot contain the separator.
 * @param {string[]} paths
 */
export function selectorSets(paths) {
  /** @type {string[][]} */
  const sets = [];
  const encoder = new TextEncoder();
  let bytes = Infinity;
  for (const path of paths) {
    const size = encoder.encode(path).length + SEPARATOR.length;
    if (bytes + size > SET_BYTES_MAX || sets.at(-1)?.length === SET_MEMBERS_MAX) {
      sets.push([]);
      bytes = 0;
    }
    sets.at(-1)?.push(path);
    bytes += size;
  }
  return sets.map((set) => `#>${set.join(SEPARATOR)}`);
}
