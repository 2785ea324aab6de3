// The topic tree: branches are read when they are opened, in pages, and only visible rows are in the document.

import { count, fill, h } from './dom.mjs';
import { windowed } from './table.mjs';
import { line as preview } from './value.mjs';

/** Rows for one page of a branch: at most two of each child, which say whether there are topics below it. */
const PAGE_ROWS = 1000;
/** Larger values are shown only when their topic is opened. */
const VALUE_BYTES_MAX = 4096;
/** Values are read when the tree has not been scrolled for so long. */
const REST_MS = 150;

/**
 * `fetch(query)` reads topics, `choose(path)` shows one, and `sizes(path)` counts the topics of the branches below a path.
 * @param {(query: object) => Promise<Answer.To['fetch']>} fetch @param {(path: string) => void} choose
 * @param {(path: string) => Promise<Answer.To['branches'] | undefined>} sizes
 */
export function tree(fetch, choose, sizes) {
  let root = branch('', -1);
  /** @type {Branch[]} */
  let rows = [];
  let active = 0;
  /** @type {string | undefined} */
  let chosen;
  let selector = '';
  /** @type {Branch[]} */
  let visible = [];
  /** @type {Timer} */
  let resting;
  const list = h('div', { role: 'none' });
  const problem = h('p', { class: 'problem' });
  const attributes = { role: 'tree', class: 'scroll long', tabindex: 0, 'aria-label': 'Topics', onkeydown: press, onclick: click };
  const element = h('div', attributes, list);
  const view = windowed(element, list, () => rows.length, draw);

  /** @type {(path: string, level: number, more?: Partial<Branch>) => Branch} */
  function branch(path, level, more) {
    return { path, name: path.split('/').at(-1), level, children: [], ...more };
  }

  /** Reads the next page of the children of a node. @param {Branch} node */
  async function load(node) {
    const depth = node.level + 2;
    /** @type {Record<string, unknown>} */
    const query = { selector, sizes: true, limit: { first: PAGE_ROWS }, deep_branches: { depth, limit: 2 } };
    if (node.path || node.next) query.from = { path: node.next ?? node.path, inclusive: Boolean(node.next) };
    // Paths are ordered by their parts, so this is the first one after the branch.
    if (node.path) query.to = { path: `${node.path}\0`, inclusive: false };
    const { rows: found, more } = await fetch(query);
    /** @type {Branch[]} */
    const children = [];
    for (const row of found) {
      const path = row.path.split('/', depth).join('/');
      if (children.at(-1)?.path !== path) children.push(branch(path, node.level + 1));
      const child = children[children.length - 1];
      if (row.path === path) Object.assign(child, { type: row.type, size: row.size });
      else child.isBranch = true;
    }
    // The last child may have been cut in two: it begins the next page.
    node.next = more && children.length > 1 ? children.pop()?.path : undefined;
    node.children.push(...children);
    node.isOpen = true;
    if (children.some((child) => child.isBranch)) number(node).catch(() => {});
  }

  /** Adds the numbers of topics to the children of a node. @param {Branch} node */
  async function number(node) {
    const found = await (node.sizes ??= sizes(node.path));
    const numbers = new Map(found?.branches.map(({ path, topics }) => [path, topics]));
    for (const child of node.children) {
      const topics = numbers.get(child.path);
      if (topics && child.isBranch) child.topics = `${found?.is_cut ? 'at least ' : ''}${count(topics)} ${topics === 1 ? 'topic' : 'topics'}`;
    }
    view.redraw();
  }

  /** Reads the values of those of these rows that are topics. @param {Branch[]} nodes */
  async function readValues(nodes) {
    const small = nodes.filter((node) => node.type && (node.size ?? 0) <= VALUE_BYTES_MAX);
    for (const node of small) node.value ??= '';
    const byPath = new Map(small.map((node) => [node.path, node]));
    for (const wanted of selectorSets([...byPath.keys()])) {
      const { rows: found } = await fetch({ selector: wanted, values: 0, sizes: true });
      for (const { path, value, size } of found) Object.assign(byPath.get(path) ?? {}, { size, value: value === undefined ? '' : preview(value) });
      view.redraw();
    }
  }

  function lay() {
    rows = [];
    /** @param {Branch} node */
    const walk = (node) => {
      for (const child of node.children) {
        rows.push(child);
        if (child.isOpen) walk(child);
      }
      if (node.next) rows.push(branch('more …', node.level + 1, { rest: node }));
    };
    walk(root);
    view.redraw();
  }

  /** Opens or closes a branch, or reads more of it. @param {Branch} node */
  async function fold(node) {
    const owner = node.rest ?? node;
    if (owner.isLoading) return;
    owner.isLoading = true;
    try {
      if (node.rest) await load(node.rest);
      else if (node.isOpen || node.children.length) node.isOpen = !node.isOpen;
      else if (node.isBranch) await load(node);
      fill(problem, !root.children.length && 'No topics.');
    } catch (error) {
      fill(problem, /** @type {Error} */ (error).message);
    }
    owner.isLoading = false;
    lay();
  }

  /** @param {Branch} node @param {boolean} [isFold] */
  function enter(node, isFold) {
    if (node.type && !isFold) choose(node.path);
    if (!node.type || isFold) fold(node);
  }

  /** @param {Event} event */
  function click(event) {
    const target = /** @type {Element} */ (event.target);
    /** @type {HTMLElement | null} */
    const line = target.closest('[role=treeitem]');
    if (!line) return;
    active = Number(line.dataset.at);
    enter(rows[active], target.className === 'fold');
    view.redraw();
  }

  /** @param {KeyboardEvent} event */
  function press(event) {
    const node = rows[active];
    /** @type {Record<string, number>} */
    const steps = { ArrowDown: 1, ArrowUp: -1, PageDown: 20, PageUp: -20, Home: -active, End: rows.length };
    const { key } = event;
    if (!node || event.ctrlKey || event.altKey || event.metaKey) return;
    if (key in steps) active += steps[key];
    else if (key === 'Enter' || key === ' ') enter(node);
    else if (key === 'ArrowRight' && node.isOpen) active += 1;
    else if (key === 'ArrowRight' || (key === 'ArrowLeft' && node.isOpen)) fold(node);
    else if (key === 'ArrowLeft' && node.level > 0) active = rows.findLastIndex((row, at) => at < active && row.level < node.level);
    else if (key !== 'ArrowLeft') return;
    active = Math.max(0, Math.min(rows.length - 1, active));
    event.preventDefault();
    view.reveal(active);
    view.redraw();
  }

  /** @type {Table.Draw} */
  function draw(first, end) {
    visible = rows.slice(first, end);
    clearTimeout(resting);
    resting = setTimeout(() => readValues(visible.filter((node) => node.value === undefined)).catch(() => {}), REST_MS);
    fill(list, visible.map((node, place) => {
      const at = first + place;
      const line = h('div', {
        role: 'treeitem', id: `topic-${at}`, 'data-at': at, title: node.path, class: at === active && 'active',
        'aria-level': node.level + 1, 'aria-expanded': node.isBranch && String(Boolean(node.isOpen)), 'aria-selected': String(node.path === chosen),
      }, h('span', { class: 'fold', 'aria-hidden': 'true' }, node.isBranch && (node.isOpen ? '▾' : '▸')), node.name, ' ',
      h('small', [node.type, node.topics].filter(Boolean).join(', ')), ' ', node.value && h('code', node.value));
      line.style.paddingInlineStart = `${node.level}rem`;
      return line;
    }));
    if (active >= first && active < end) element.setAttribute('aria-activedescendant', `topic-${active}`);
    else element.removeAttribute('aria-activedescendant');
  }

  return {
    element: h('div', problem, element),
    /** Shows the topics of a selector. @param {string} wanted */
    show(wanted) {
      selector = wanted;
      active = 0;
      root = branch('', -1, { isBranch: true });
      return fold(root);
    },
    /** Reads the visible values again. */
    refresh: () => readValues(visible).catch(() => {}),
    /** Marks the topic that is shown. @param {string} [path] */
    mark(path) {
      chosen = path;
      view.redraw();
    },
  };
}

/** Selectors for these paths, each within the limits of 256 parts and 8 KiB. @param {string[]} paths */
function selectorSets(paths) {
  /** @type {string[][]} */
  const sets = [];
  for (const path of paths) {
    const last = sets.at(-1);
    // A UTF-16 code unit takes at most three bytes.
    if (last && last.length < 256 && 3 * [...last, path].join('////>').length < 8000) last.push(path);
    else sets.push([path]);
  }
  return sets.map((set) => `${set.length > 1 ? '#' : ''}>${set.join('////>')}`);
}
