// Changes of topics: add, set, remove.

import { ask } from '../parts/changes.mjs';
import { choice, count, counted, field, h } from '../parts/dom.mjs';
import { editor, typed } from './editor.mjs';
import { change, route } from '../parts/route.mjs';
import { selectorSets } from './selectors.mjs';
import { shell } from './shell.mjs';
import { print } from '../parts/value.mjs';

/** Topics of one removal. */
const REMOVED_MAX = 50000;
const LISTED_MAX = 10;
const [NO_TOPIC, OTHER_SPECIFICATION, UNSATISFIED] = [301, 302, 306];
const DERIVED = 'Change or remove the view, or remove the source topics.';

/** Replaces an error that has one of these codes with a sentence. @type {(codes: number[], text: string) => (error: Failure) => never} */
const explained = (codes, text) => (error) => {
  throw codes.includes(error.code ?? 0) ? new Error(text) : error;
};

/** @param {string} text */
function propertiesOf(text) {
  /** @type {Map<string, string>} */
  const properties = new Map();
  for (const line of text.split('\n').filter((one) => one.trim())) {
    const [, key, value] = /^\s*([^=]+?)\s*=\s*(.*)$/s.exec(line) ?? [];
    if (!key) throw new Error(`The line “${line}” is not a property. Write KEY=VALUE, such as CONFLATION=off.`);
    if (properties.has(key)) throw new Error(`The property ${key} is given twice. Remove one of the lines.`);
    properties.set(key, value);
  }
  return Object.fromEntries(properties);
}

/** Adds a topic, with a value if one is given, and opens it. @param {Context} context */
export function add({ command }) {
  const [pathInput, type] = [h('input', { required: true, placeholder: 'a/b/c' }), choice(['json', 'string', 'int64', 'double', 'binary'])];
  const [value, properties] = [h('textarea', { rows: 4 }), h('textarea', { rows: 2, placeholder: 'CONFLATION=off' })];
  const content = [field('Path', pathInput), field('Type', type), field('Value', value, 'Use base64 for binary. Leave empty for no value.'),
    field('Properties', properties, 'One KEY=VALUE per line.')];
  ask({ title: 'Add a topic', content, verb: 'Add', async run() {
    const path = pathInput.value;
    const exists = `The topic ${path} already exists. Choose another path, or open that topic and set its value.`;
    const topic = { path, specification: { type: type.value, properties: propertiesOf(properties.value) } };
    const adding = value.value ? { set_topic: { value: typed(type.value, value.value), ...topic, constraint: ['no_topic'] } } : { add_topic: topic };
    const reply = /** @type {{ created?: boolean } | undefined} */ (await command(adding).catch(explained([OTHER_SPECIFICATION, UNSATISFIED], exists)));
    if (!reply?.created) throw new Error(exists);
    if (route().page === 'topics') change({ topic: path });
    return `Added 1 topic, ${path}.`;
  } });
}

/**
 * Whether a change of this path would affect the topic that was shown. Another one may have replaced it, and a branch mapping applies
 * to reads, but not to changes.
 * @param {Context} context @param {Answer.Row} row
 */
const isAtItsPath = ({ command }, { path, topic }) => command({ open_topic: { path } }).then((reply) => reply?.topic === topic,
  (error) => error.code !== NO_TOPIC && Promise.reject(Object.assign(error, { outcomeUnknown: false })));

/** Sets a topic, by default only if it still has the value that the dialog began with. @param {Context} context @param {string} path */
export async function set(context, path) {
  // Only an answer has the line breaks of JSON; events have spaces for them.
  const row = (await context.read({ fetch: { selector: `>${path}`, values: 0 } })).rows.at(0);
  if (!row) throw new Error('There is no topic at this path any more.');
  const { type, value, version = null } = row;
  const original = value === undefined || value === null ? '' : print(value);
  const { input, text } = editor(original);
  const only = h('input', { type: 'checkbox', checked: true });
  const draft = () => ({ type, text: text(), version: only.checked ? version : undefined });
  const content = [field(`Value (${type})`, input), h('label', only, version ? ` Only if it is still the value of ${version}` : ' Only if it still has no value'),
    type !== 'binary' && shell(context, path, draft)];
  const again = 'Close this dialog, check the topic, and set it again.';
  const replaced = `Somebody has removed or replaced this topic meanwhile, or a branch mapping shows it to you from another path. ${again}`;
  ask({ title: `Set ${path}`, content, verb: 'Set', async run() {
    const constraint = only.checked ? [version ? { version: { version } } : 'no_value'] : [];
    const setting = { value: typed(type, text()), path, constraint };
    if (!await isAtItsPath(context, row)) throw new Error(replaced);
    const reply = await context.command({ set_topic: setting })
      .catch(explained([UNSATISFIED], `Somebody has changed this topic since the dialog was opened. ${again}`)).catch(explained([NO_TOPIC], replaced));
    return reply ? 'Set 1 topic.' : 'The topic already had this value.';
  } });
}

/** The topics that a selector selects now, and the number of those that are derived. @param {Context} context @param {string} selector */
async function preview({ read }, selector) {
  /** @type {Answer.Row[]} */
  const found = [];
  let derived = 0;
  for (let from; ;) {
    /** @type {Answer.To['fetch']} */
    const { rows, more } = await read({ fetch: { selector, from, properties: true } });
    for (const row of rows) {
      if (row.derived) derived += 1;
      else found.push(row);
    }
    const isCut = found.length > REMOVED_MAX;
    if (isCut || !more || !rows.length) return { rows: found.slice(0, REMOVED_MAX), isCut, derived };
    from = { path: rows.at(-1)?.path, inclusive: false };
  }
}

/** Removes the topics that a selector selects now, and none that is added later. @param {Context} context @param {string} selector */
export async function remove(context, selector) {
  const { rows, isCut, derived } = await preview(context, selector);
  const paths = rows.map(({ path }) => path);
  const kept = derived > 0 && `${counted(derived, 'topic')} cannot be removed, being derived by a view or a remote server. ${DERIVED}`;
  if (!paths.length) throw new Error(kept || `No topic matches ${selector}, so there is nothing to remove.`);
  const content = [h('code', selector),
    h('ul', { class: 'wrap' }, paths.slice(0, LISTED_MAX).map((path) => h('li', path)),
      paths.length > LISTED_MAX && h('li', `… and ${count(paths.length - LISTED_MAX)} more`)),
    isCut && h('p', 'More topics match. These are the first ones; repeat the removal for the others.'), kept && h('p', kept)];
  ask({ title: `Remove ${counted(paths.length, 'topic')}`, content, verb: 'Remove', typed: paths.length > 1 && String(paths.length), async run() {
    let removed = 0;
    const done = () => `Removed ${counted(removed, 'topic')}.`;
    try {
      const isSame = await Promise.all(rows.map((row) => isAtItsPath(context, row)));
      for (const some of selectorSets(paths.filter((_, at) => isSame[at]))) {
        /** @type {string | undefined} */
        let from;
        do {
          const reply = await context.command({ remove_topics: { selector: some, from } });
          removed += reply?.count ?? 0;
          from = reply?.next;
        } while (from);
      }
    } catch (error) {
      throw Object.assign(/** @type {Failure} */ (error), removed > 0 && { done: done() });
    }
    const why = 'A topic is skipped if it is already gone or replaced, if you lack MODIFY_TOPIC for it, or if a branch mapping shows it from another path.';
    if (!removed) throw new Error(`No topic was removed. ${why}`);
    return [done(), removed < paths.length && `Skipped ${count(paths.length - removed)}. ${why}`, kept].filter(Boolean).join(' ');
  } });
}
