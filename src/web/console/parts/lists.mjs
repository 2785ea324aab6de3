// Lists of what the cluster is configured to do, with a column for each member of their rows.

import { fill, h } from './dom.mjs';
import { table } from './table.mjs';

/** A list of names is written without quotes, and the end of an entry as the entry alone. @param {unknown} value */
export function text(value) {
  if (Array.isArray(value) && value.length && value.every((one) => typeof one === 'string')) return value.join(', ');
  return value && typeof value === 'object' ? JSON.stringify(value) : String(value ?? '–').replace(/\.65535\.4294967295$/, '');
}

/** A place for elements that are being read, or for the reason why they cannot be. @param {string} title @param {Promise<Child>} found */
export function awaited(title, found) {
  const place = h('div');
  found.then((elements) => fill(place, elements), (error) => fill(place, h('h2', title), h('p', error.message)));
  return place;
}

/**
 * A table of all pages of a query; `member` is the list in its answer.
 * @param {Context['read']} read @param {string} title @param {Answer.ListName} query @param {Answer.ListMember} member
 */
export function list(read, title, query, member) {
  async function load() {
    /** @type {Record<string, unknown>[]} */
    const rows = [];
    for (let /** @type {unknown} */ next = null; next !== undefined;) {
      const answer = await read(query === 'collectors' ? query : { [query]: next });
      // The definition of a remote server comes as an object.
      rows.push(...answer[member].map(({ remote, ...rest }) => ({ .../** @type {object} */ (remote), ...rest })));
      next = answer.next ?? undefined;
    }
    const heading = (/** @type {string} */ name) => name[0].toUpperCase() + name.slice(1).replaceAll('_', ' ');
    /** @type {Table<typeof rows[0]>} */
    const { element, show } = table(title, Object.keys(Object.assign({}, ...rows)).map((name) => [heading(name), (row) => text(row[name])]), { long: true });
    show(rows);
    return element;
  }
  return awaited(title, load());
}
