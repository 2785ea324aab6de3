// Changes of topics: add, set, remove.

import { button, choice, count, field, h, problemText } from '../parts/dom.mjs';
import { ask } from '../parts/dialog.mjs';
import { print, typed } from '../parts/value.mjs';

/** Topics that are counted before a removal. */
const COUNTED_MAX = 50000;

/** @param {string} path */
const url = (path) => `${location.origin}/v1/topics/${path.split('/').map(encodeURIComponent).join('/')}`;
/** @param {string} text */
const quoted = (text) => (/^[\w./:-]+$/.test(text) ? text : `'${text.replaceAll("'", "'\\''")}'`);
/**
 * Texts as arguments. After two dashes, none that begins with a dash is taken for an option.
 * @param {string[]} texts
 */
const operands = (...texts) => [...(texts.some((text) => text.startsWith('-')) ? ['--'] : []), ...texts.map(quoted)].join(' ');

/**
 * Buttons that copy how to read a topic in a shell, or how to set it to `text()`, perhaps only if it has `version()`.
 * @type {(context: Context, path: string, text?: () => string, version?: () => unknown) => Child}
 */
export function shell({ me }, path, text, version) {
  /** @param {string} name @param {() => string} made */
  const copy = (name, made) => button(name, () => navigator.clipboard.writeText(made()), problem);
  const problem = problemText();
  const condition = () => (version?.() ? `-H 'If-Match: "${version()}"' ` : '');
  // With --data-binary, a value that begins with @ would name a file to be sent.
  const change = () => (text ? `-X PUT ${condition()}--data-raw ${quoted(text())} ` : '');
  return [copy('Copy as CLI', () => `quorate topics ${text ? `set ${operands(path, text())}` : `get ${operands(path)}`}`),
    copy('Copy as curl', () => `curl -u ${quoted(me().principal ?? '')} ${change()}${quoted(url(path))}`), problem];
}

/** Adds a topic, with a value if one is given. @param {Context} context @param {Action} done */
export function add(context, done) {
  const [path, type] = [h('input', { required: true, placeholder: 'a/b/c' }), choice(['json', 'string', 'int64', 'double', 'binary'])];
  const [value, properties] = [h('textarea', { rows: 4 }), h('textarea', { rows: 2, placeholder: 'CONFLATION=off' })];
  ask('Add a topic', [field('Path', path), field('Type', type), field('Value', value, 'Use base64 for binary. Leave empty for no value.'),
    field('Properties', properties, 'One KEY=VALUE per line.')], 'Add', async () => {
    const pairs = properties.value.split('\n').filter(Boolean).map((line) => line.split(/=(.*)/s, 2));
    const topic = { path: path.value, specification: { type: type.value, properties: Object.fromEntries(pairs) } };
    if (value.value) await context.command({ set_topic: { ...topic, constraint: ['no_topic'], value: typed(type.value, value.value) } });
    else await context.command({ add_topic: topic });
    done();
  });
}

/**
 * Sets a topic, by default only if nobody else has changed it meanwhile.
 * @param {Context} context @param {Answer.Row} topic
 */
export async function set(context, { path, type, value, version }) {
  const input = h('textarea', { rows: 10 });
  input.value = type === 'json' ? JSON.stringify(value, null, 2) ?? '' : value === undefined ? '' : print(value);
  // A browser takes the parts . and .. out of an address: it would name another topic.
  if (type === 'json' && version && new URL(url(path)).href === url(path)) {
    // The text as it was written: a browser rounds long numbers.
    const answer = await fetch(url(path)).catch(() => {});
    if (answer?.status === 200) [input.value, version] = [await answer.text(), answer.headers.get('etag')?.replaceAll('"', '')];
  }
  const only = h('input', { type: 'checkbox', checked: Boolean(version), disabled: !version });
  ask(`Set ${path}`, [field(`Value (${type})`, input), h('label', only, ` Only if it is still the value of ${version ?? '–'}`),
    type !== 'binary' && shell(context, path, () => input.value, () => only.checked && version)], 'Set',
  () => context.command({ set_topic: { path, constraint: only.checked ? [{ version: { version } }] : [], value: typed(type, input.value) } }));
}

/**
 * Removes what a selector selects, after it has been counted.
 * @param {Context} context @param {string} selector @param {Action} done
 */
export async function remove({ read, command }, selector, done) {
  /** @type {string[]} */
  const paths = [];
  for (let more = true; more && paths.length < COUNTED_MAX;) {
    const from = paths.length ? { path: paths.at(-1), inclusive: false } : undefined;
    const page = await read({ fetch: { selector, from } });
    paths.push(...page.rows.map((row) => row.path));
    more = page.more && page.rows.length > 0;
  }
  const number = `${paths.length < COUNTED_MAX ? '' : 'at least '}${count(paths.length)} ${paths.length === 1 ? 'topic' : 'topics'}`;
  const some = h('ul', paths.slice(0, 10).map((path) => h('li', path)), paths.length > 10 && h('li', '…'));
  ask(`Remove ${number}`, [h('code', selector), some], 'Remove', async () => {
    for (let from; ;) {
      from = (await command({ remove_topics: { selector, from } }))?.next;
      if (!from) break;
    }
    done();
  }, paths.length > 1 && String(paths.length));
}
