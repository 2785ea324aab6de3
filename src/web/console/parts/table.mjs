// Tables that are redrawn often, and long lists of which only the visible rows are in the document.

import { fill, h, perFrame } from './dom.mjs';

/** Rows that are drawn above and below the visible ones. */
const MARGIN_ROWS = 8;
const ORDER = new Intl.Collator('en', { numeric: true });

/**
 * Columns are `[name, text, more]`: `text(row)`, or the name of a member of the row; more: `href(row)`, `title(row)`, `mark(row)`
 * (a class), `value(row)` (a number to sort by). Options: `key(row)`, `mark(row)`,
 * `long` (only the visible rows are drawn), `wraps` (long texts take several lines).
 * @template Row @param {string} caption @param {Table.Column<Row>[]} columns @param {Table.Options<Row>} options
 * @returns {Table<Row>}
 */
export function table(caption, columns, { key = JSON.stringify, mark, long, wraps } = {}) {
  /** @type {Table.Part<Row>[]} */
  const parts = columns.map(([name, text, more]) => ({ name, text: typeof text === 'function' ? text : (row) => row[text], ...more }));
  /** @type {Row[]} */
  let rows = [];
  /** @type {Table.Part<Row> | undefined} */
  let sorted;
  let isDown = false;
  /** @type {Map<string, HTMLTableRowElement>} */
  const drawn = new Map();
  const heads = parts.map((part) => h('th', { scope: 'col', class: part.value && 'number' },
    h('button', { type: 'button', onclick: () => sort(part) }, part.name)));
  const body = h('tbody');
  const grid = h('table', { 'aria-label': caption, class: wraps && 'wraps' }, h('thead', h('tr', heads)), body);
  const scroller = h('div', { class: long ? 'scroll long' : 'scroll', tabindex: 0, role: 'region', 'aria-label': caption }, grid);
  const none = h('p', { class: 'quiet' });
  const element = h('section', h('h2', caption), scroller, none);
  const view = long && windowed(scroller, grid, () => rows.length, draw);

  /** @param {Table.Part<Row>} part */
  function sort(part) {
    isDown = sorted === part && !isDown;
    sorted = part;
    heads.forEach((head, at) => { head.ariaSort = parts[at] !== part ? 'none' : isDown ? 'descending' : 'ascending'; });
    show(rows);
  }

  /** `instead` is shown if there are no rows. @param {Row[]} now @param {string | false} [instead] */
  function show(now, instead) {
    rows = now;
    fill(none, instead || 'None.');
    if (sorted) {
      const { value, text } = sorted;
      /** @type {(one: Row, other: Row) => number} */
      const compare = (one, other) => (value ? (value(one) ?? -1) - (value(other) ?? -1) : ORDER.compare(`${text(one)}`, `${text(other)}`));
      rows = [...now].sort((one, other) => (isDown ? compare(other, one) : compare(one, other)));
    }
    none.hidden = rows.length > 0;
    scroller.hidden = !none.hidden;
    if (view) view.redraw();
    else draw(0, rows.length);
  }

  /** @type {Table.Draw} */
  function draw(first, end) {
    const names = rows.slice(first, end).map(key);
    const used = new Set(names);
    // Rows keep their elements, and are not moved: both would take the focus away.
    for (const [name, line] of drawn) {
      if (used.has(name)) continue;
      line.remove();
      drawn.delete(name);
    }
    names.forEach((name, at) => {
      const row = rows[first + at];
      let line = drawn.get(name);
      if (!line) {
        line = h('tr', parts.map((_, place) => (place ? h('td') : h('th', { scope: 'row' }))));
        drawn.set(name, line);
      }
      line.className = mark?.(row) || '';
      if (long) line.setAttribute('aria-rowindex', `${first + at + 2}`);
      parts.forEach((part, place) => paint(line.cells[place], part, row));
      if (body.children[at] !== line) body.insertBefore(line, body.children[at] ?? null);
    });
    if (long) grid.setAttribute('aria-rowcount', `${rows.length + 1}`);
  }

  show([]);
  return { element, show };
}

/** @type {<Row>(cell: HTMLElement, part: Table.Part<Row>, row: Row) => void} */
function paint(cell, { text, href, title, mark, value }, row) {
  const now = String(text(row) ?? '–');
  if (href && !cell.firstChild) fill(cell, h('a'));
  const place = /** @type {HTMLAnchorElement} */ (href ? cell.firstChild : cell);
  if (href) place.href = href(row);
  if (place.textContent !== now) place.textContent = now;
  cell.className = `${value ? 'number ' : ''}${mark?.(row) || ''}`;
  cell.title = title?.(row) ?? (now.length > 40 ? now : '');
}

/** The height of a row, 1.75 rem as in style.css, in pixels. */
const rowHeight = () => 1.75 * parseFloat(getComputedStyle(document.documentElement).fontSize);

/**
 * Calls `draw(first, end)` for the visible rows of `body`, which is in `scroller`; `count()` is the number of all rows.
 * @param {Element} scroller @param {HTMLElement} body @param {() => number} count @param {Table.Draw} draw
 */
export function windowed(scroller, body, count, draw) {
  const redraw = perFrame(() => {
    const [height, total] = [rowHeight(), count()];
    const drawn = Math.ceil(scroller.clientHeight / height) + 2 * MARGIN_ROWS;
    const first = Math.max(0, Math.min(Math.floor(scroller.scrollTop / height) - MARGIN_ROWS, total - drawn));
    const end = Math.min(total, first + drawn);
    body.style.paddingBlock = `${first * height}px ${(total - end) * height}px`;
    draw(first, end);
  });
  scroller.addEventListener('scroll', redraw, { passive: true });
  new ResizeObserver(redraw).observe(scroller);
  /** Scrolls as little as needed to show a row. @param {number} index */
  const reveal = (index) => {
    const top = index * rowHeight();
    scroller.scrollTop = Math.min(top, Math.max(scroller.scrollTop, top + rowHeight() - scroller.clientHeight));
  };
  return { redraw, reveal };
}
