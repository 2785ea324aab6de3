// The topic tree: branches are read in pages, and only the visible rows are in the document and are kept up to date.

import { counted, fill, h, say } from '../parts/dom.mjs';
import { live } from '../parts/live.mjs';
import { ALL, selectorSets } from './selectors.mjs';
import { windowed } from '../parts/table.mjs';
import { line as preview } from '../parts/value.mjs';

/** Rows for one page of a branch: at most two of each child, which say whether there are topics below it. */
const PAGE_ROWS = 1000;
/** Larger values are shown only when their topic is opened. */
const VALUE_BYTES_MAX = 4096;
/** Rows that have come into view are read when the tree has not been scrolled for so long. */
const REST_MS = 150;
/** A node visits every topic of a branch to count them, so a count is followed by a rest of so many times its length. */
const REST_PER_COUNT = 20;

/** @type {(path: string, parent?: Branch) => Branch} */
const branch = (path, parent) => ({ path, name: path.split('/').at(-1), parent, level: (parent?.level ?? -2) + 1, children: [], pages: 1 });

/** `choose(path)` shows a topic. @param {Context['read']} read @param {(path: string) => void} choose */
export function tree(read, choose) {
  let root = branch('');
  /** @type {Branch[]} */
  let rows = [];
  let active = 0;
  /** @type {string | undefined} */
  let chosen;
  /** A topic whose branches have yet to be opened. @type {string | undefined} */
  let sought;
  let isRevealing = false;
  let selector = '';
  /** @type {Branch[]} */
  let visible = [];
  /** Branches that open when their children have been read. @type {Set<Branch>} */
  const opening = new Set();
  /** @type {Timer} */
  let resting;
  const [list, none] = [h('div', { role: 'none' }), h('p', { class: 'quiet' })];
  const attributes = { role: 'tree', class: 'scroll long', tabindex: 0, 'aria-label': 'Topics', onkeydown: press, onclick: click };
  const element = h('div', attributes, list);
  const view = windowed(element, list, () => rows.length, draw);
  const piece = live([none, element], readVisible, lay);

  async function readVisible() {
    const nodes = visible;
    const owners = new Set([...opening, root]);
    for (const node of nodes) {
      node.isRead = true;
      for (let owner = node.isOpen ? node : node.parent; owner; owner = owner.parent) owners.add(owner);
    }
    for (const owner of owners) {
      await load(owner);
      if (!opening.delete(owner)) continue;
      owner.isOpen = true;
      lay();
    }
    if (sought) await seek(sought);
    const small = nodes.filter((node) => node.type && (node.size ?? 0) <= VALUE_BYTES_MAX);
    /** @type {Map<string, string>} */
    const values = new Map();
    for (const some of selectorSets(small.map((node) => node.path))) {
      const { rows: found } = await read({ fetch: { selector: some, values: 0 } });
      for (const { path, type, value } of found) if (value !== undefined) values.set(path, preview(type, value));
    }
    for (const node of nodes) node.value = values.get(node.path);
  }

  /** Reads the children of a node. Those that it had keep their state. @param {Branch} node */
  async function load(node) {
    const depth = node.level + 2;
    // Paths are ordered by their parts, so this is the first one after the branch.
    const to = node.path ? { path: `${node.path}\0`, inclusive: false } : undefined;
    /** @type {Map<string, Partial<Branch>>} */
    const children = new Map();
    /** @type {string | undefined} */
    let next;
    for (let page = 0; page < node.pages && (next || !page); page += 1) {
      const from = next || node.path ? { path: next ?? node.path, inclusive: Boolean(next) } : undefined;
      const { rows: found, more } = await read({ fetch: { selector, from, to, sizes: true, limit: { first: PAGE_ROWS }, deep_branches: { depth, limit: 2 } } });
      let path = '';
      for (const row of found) {
        path = row.path.split('/', depth).join('/');
        children.set(path, row.path === path ? { type: row.type, size: row.size } : { ...children.get(path), isBranch: true });
      }
      // The last child may have been cut in two: it begins the next page.
      next = more && found.length > 2 && children.delete(path) ? path : undefined;
    }
    const former = new Map(node.children.map((child) => [child.path, child]));
    node.hasMore = Boolean(next);
    node.children = [...children].map(([path, { type, size, isBranch }]) => {
      const child = former.get(path) ?? branch(path, node);
      return Object.assign(child, { type, size, isBranch, isOpen: isBranch && child.isOpen, value: type === child.type ? child.value : undefined });
    });
    // The node counts whole branches, whatever is selected.
    if (selector === ALL && Date.now() >= (node.countAt ?? 0) && node.children.some((child) => child.isBranch)) number(node);
  }

  /** Adds the numbers of topics to the children of a node, if the operator may know them. @param {Branch} node */
  async function number(node) {
    const began = Date.now();
    node.countAt = Infinity;
    const found = await read({ branches: node.path || null }).catch(() => undefined);
    node.countAt = found ? Date.now() + REST_PER_COUNT * (Date.now() - began) : Date.now() + 60_000;
    const numbers = new Map(found?.branches.map(({ path, topics }) => [path, `${found.is_cut ? 'at least ' : ''}${counted(topics, 'topic')}`]));
    for (const child of node.children) child.topics = numbers.get(child.path);
    view.redraw();
  }

  /** Opens the branches above a topic, and makes its row the active one. @param {string} path */
  async function seek(path) {
    /** @type {Branch | undefined} */
    let node = root;
    while (node && node.path !== path) {
      if (node !== root) await load(node);
      node.isOpen = true;
      node = node.children.find((child) => `${path}/`.startsWith(`${child.path}/`));
    }
    if (sought !== path) return;
    sought = undefined;
    lay();
    if (node && rows.includes(node)) [active, isRevealing] = [rows.indexOf(node), true];
  }

  function lay() {
    const before = rows[active];
    rows = [];
    /** @param {Branch} node */
    const walk = (node) => {
      for (const child of node.children) {
        rows.push(child);
        if (child.isOpen) walk(child);
      }
      if (node.hasMore) rows.push({ ...branch('', node), name: 'more …', isRest: true, isRead: true });
    };
    walk(root);
    active = rows.includes(before) ? rows.indexOf(before) : Math.max(0, Math.min(active, rows.length - 1));
    say(none, rows.length ? '' : 'No topics.');
    view.redraw();
  }

  /** Opens or closes a branch, or reads more of it. @param {Branch} node */
  function fold(node) {
    if (node.isOpen) {
      node.isOpen = false;
      lay();
      return;
    }
    const owner = node.isRest ? node.parent : node.isBranch && node;
    if (!owner || opening.has(owner)) return;
    if (node.isRest) owner.pages += 1;
    opening.add(owner);
    piece.refresh();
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
    if (visible.some((node) => !node.isRead)) resting = setTimeout(piece.refresh, REST_MS);
    fill(list, visible.map((node, place) => {
      const at = first + place;
      const line = h('div', {
        role: 'treeitem', id: `topic-${at}`, 'data-at': at, title: node.path, class: at === active && 'active',
        'aria-level': node.level + 1, 'aria-expanded': node.isBranch && String(Boolean(node.isOpen)), 'aria-selected': String(node.path === chosen),
      }, h('span', { class: 'fold', 'aria-hidden': 'true' }, node.isBranch && (node.isOpen ? '▾' : '▸')), node.name, ' ',
      h('small', [node.type, node.isBranch && node.topics].filter(Boolean).join(', ')), ' ', node.value && h('samp', node.value));
      line.style.paddingInlineStart = `${node.level}rem`;
      return line;
    }));
    if (active >= first && active < end) element.setAttribute('aria-activedescendant', `topic-${active}`);
    else element.removeAttribute('aria-activedescendant');
    if (isRevealing && element.clientHeight) {
      isRevealing = false;
      view.reveal(active);
    }
  }

  return {
    element: piece.element,
    /** Shows the topics of a selector. @param {string} wanted */
    show(wanted) {
      [selector, active, root, rows, visible, chosen] = [wanted, 0, branch(''), [], [], undefined];
      opening.clear();
      piece.restart();
    },
    /** Marks the topic that is shown, opens the branches above it, and reads the tree again. @param {string} [path] */
    mark(path) {
      if (path !== chosen) sought = visible.some((node) => node.path === path) ? undefined : path;
      chosen = path;
      piece.refresh();
      view.redraw();
    },
  };
}
