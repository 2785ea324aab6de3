// Tables of the queries that list what the cluster is configured to do, and who holds its locks.

import { fill, h } from './dom.mjs';
import { live } from './live.mjs';
import { table } from './table.mjs';

/** A longer table draws only its visible rows, which therefore cannot wrap. */
const WRAPPED_ROWS_MAX = 1000;
/** Shorter texts stay on one line, so that their columns stay narrow. */
const WRAPPED_LETTERS_MIN = 20;

/** A list of names is written without quotes, and the end of an entry as the entry alone. @param {unknown} value */
export function text(value) {
  if (Array.isArray(value) && value.length && value.every((one) => typeof one === 'string')) return value.join(', ');
  return value && typeof value === 'object' ? JSON.stringify(value) : String(value ?? '–').replace(/\.65535\.4294967295$/, '');
}

/** @type {<Row>(column: Table.Column<Row>) => Table.Column<Row>} */
export const wrapped = ([name, of, more]) =>
  [name, of, { mark: (row) => `${typeof of === 'function' ? of(row) : row[of]}`.length >= WRAPPED_LETTERS_MIN && 'wrap', ...more }];

/** @param {Lists.Row[]} rows @returns {Table.Column<Lists.Row>[]} */
const columnPerMember = (rows) => [...new Set(rows.flatMap(Object.keys))]
  .map((name) => [name[0].toUpperCase() + name.slice(1).replaceAll('_', ' '), (row) => text(row[name])]);

/** @type {Lists.Make} */
export function list(read, title, query, member, columns) {
  const place = h('div');
  /** @type {Table<Lists.Row>} */
  let shown;
  let layout = '';

  async function load() {
    /** @type {Lists.Row[]} */
    const rows = [];
    for (let /** @type {unknown} */ next = null; next !== undefined;) {
      const answer = await read(query === 'collectors' ? query : { [query]: next });
      // The definition of a remote server comes as an object.
      rows.push(...answer[member].map(({ remote, ...rest }) => ({ .../** @type {object} */ (remote), ...rest })));
      next = answer.next ?? undefined;
    }
    return rows;
  }

  /** @param {Lists.Row[]} rows */
  function draw(rows) {
    const all = /** @type {Table.Column<Lists.Row>[] | undefined} */ (columns) ?? columnPerMember(rows);
    const long = rows.length > WRAPPED_ROWS_MAX;
    const needed = `${long} ${all.map(([name]) => name)}`;
    if (needed !== layout) {
      layout = needed;
      shown = table(title, long ? all : all.map(wrapped), { key: (row) => text(row.name ?? row.branch), long });
      fill(place, shown.element);
    }
    shown.show(rows);
  }

  return live(place, load, draw).element;
}
