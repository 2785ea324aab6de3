// Buttons that copy how to read or set a topic in a shell.

import { button, problemText } from '../parts/dom.mjs';
import { typed } from './editor.mjs';

/** @param {string} text */
const quoted = (text) => (/^[\w./:-]+$/.test(text) ? text : `'${text.replaceAll("'", "'\\''")}'`);
/**
 * Texts as arguments. After two dashes, none that begins with a dash is taken for an option.
 * @param {string[]} texts
 */
const operands = (...texts) => [...(texts.some((text) => text.startsWith('-')) ? ['--'] : []), ...texts.map(quoted)].join(' ');

/** `topics set` has no conditions, so a conditional change is a transaction. @param {string} path @param {Draft} draft */
function transaction(path, { type, text, version }) {
  const [bare] = Object.values(typed(type, text));
  const value = type === 'json' || type === 'int64' || bare === '-0' && type === 'double' ? bare : JSON.stringify(bare);
  return quoted(`{"steps":[{"set":${JSON.stringify(path)},"ifVersion":${JSON.stringify(version)},"value":${value}}]}`);
}

/** @param {string} path @param {Draft} [draft] */
function cli(path, draft) {
  if (!draft) return `quorate topics get ${operands(path)}`;
  if (draft.version === undefined) return `quorate topics set ${operands(path, draft.text)}`;
  return `printf %s ${transaction(path, draft)} | quorate topics transact -`;
}

/** @param {string} path @param {Draft} [draft] */
function curl(path, draft) {
  if (draft?.version === null) return `--json ${transaction(path, draft)} ${quoted(`${location.origin}/v1/transactions`)}`;
  const condition = draft?.version ? `-H 'If-Match: "${draft.version}"' ` : '';
  // With --data-binary, a value that begins with @ would name a file to be sent.
  const change = draft ? `-X PUT ${condition}--data-raw ${quoted(draft.text)} ` : '';
  // Otherwise curl takes the parts . and .. out of the address, which then names another topic.
  const literal = /(^|\/)\.\.?(\/|$)/.test(path) ? '--path-as-is ' : '';
  return `${literal}${change}${quoted(`${location.origin}/v1/topics/${path.split('/').map(encodeURIComponent).join('/')}`)}`;
}

/** With `draft`, the commands set the topic. @type {(context: Context, path: string, draft?: () => Draft) => Child} */
export function shell({ me }, path, draft) {
  const problem = problemText();
  /** @param {string} name @param {() => string} made */
  const copy = (name, made) => button(name, () => navigator.clipboard.writeText(made()), problem);
  return [copy('Copy as CLI', () => cli(path, draft?.())),
    copy('Copy as curl', () => `curl -u ${quoted(me().principal ?? '')} ${curl(path, draft?.())}`), problem];
}
