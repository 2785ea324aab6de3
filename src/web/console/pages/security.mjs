// Who may do what: principals, roles and permissions, one question answered with its rule, and the script editor.

import { article, bar, button, clock, field, fill, h, into, problemText } from '../parts/dom.mjs';
import { ask } from '../parts/dialog.mjs';
import { address, change } from '../parts/route.mjs';
import { table } from '../parts/table.mjs';
import { principalActs, unquoted } from './principals.mjs';

/** @type {MakePage} */
export function security({ read }) {
  const [problem, wrong, title, answer, result] = [problemText(), problemText(), h('p'), h('output'), h('output')];
  let version = 0;

  const long = { long: true };
  /** @type {Table<string[]>} */
  const principals = table('Principals', [
    ['Principal', (one) => unquoted(one[0]), { href: (one) => address('security', { principal: unquoted(one[0]) }) }],
    ['Roles', (one) => names(one[2]).join(', ')], ['Changed only by', 3],
  ], { ...long, key: (one) => one[0] });
  /** @type {Map<string, string[]>} */
  let roles = new Map();
  const acts = principalActs(async (statement) => {
    await read({ change_security: { id: randomId(), script: statement, replaces: false, check: false } });
    await load();
  }, (name) => roles.get(name));
  /** @type {Table<string[]>} */
  const permissions = table('Permissions', [['Role', 0], ['Where', 1], ['Permissions', 2]], long);
  /** @type {Table<Answer.Revision>} */
  const revisions = table('Changes', [
    ['Version', 'version'], ['Time', (one) => clock(one.wall_time_ms)], ['By', 'principal'], ['Script', 'script'],
  ], long);

  const [principal, permission, path] = [h('input', { placeholder: '(anonymous)' }), h('input', { required: true }), h('input')];
  const question = () => change({ principal: principal.value, permission: permission.value, path: path.value });
  const script = h('textarea', { rows: 12, placeholder: 'add principal "dashboard" "its password" ["CLIENT"]' });
  const [replaces, chosen] = [h('input', { type: 'checkbox' }), h('input', { type: 'number', min: 0, value: 0 })];

  /** The script that makes the rules of a version; none: of the newest. @param {number} [wanted] */
  async function rules(wanted) {
    let text = '';
    for (let from = 0; ;) {
      const part = await read({ security_rules: { version: wanted, from } });
      text += part.script;
      if (!part.next) return { text, version: part.version };
      [wanted, from] = [part.version, part.next];
    }
  }

  async function load() {
    const now = await rules();
    version = now.version;
    fill(title, `The rules have version ${version}.`);
    const parsed = now.text.trim().split('\n').map(parse);
    const named = parsed.filter((rule) => rule.length > 3);
    roles = new Map(named.map((one) => [unquoted(one[0]), names(one[2])]));
    principals.show(named);
    permissions.show(parsed.filter((rule) => rule.length === 3));
    revisions.show((await read('security_revisions')).revisions.reverse());
  }

  /** One that is sent twice changes the rules once. @param {boolean} check */
  async function send(check) {
    const changed = await read({ change_security: {
      id: randomId(), script: script.value, replaces: replaces.checked, expected: version, check, warns: true,
    } });
    const { version: now, warnings } = typeof changed === 'number' ? { version: changed, warnings: [] } : changed;
    const warned = warnings.map((warning) => ` Warning: ${warning}.`).join('');
    fill(result, (check ? `The script is valid for version ${now} of the rules.` : `The rules have version ${now}.`) + warned);
    return warned;
  }
  const check = async () => { await send(true); };

  async function apply() {
    const warned = await send(true);
    ask('Apply the script', h('p', (replaces.checked ? 'The script replaces ALL rules.' : 'The script changes some of the rules.') + warned), 'Apply', async () => {
      await send(false);
      await load();
    });
  }

  async function edit() {
    script.value = (await rules(Number(chosen.value))).text;
    replaces.checked = true;
  }

  load().catch(into(problem));
  return {
    element: article('Security', problem, title, h('h2', 'Who may do what'),
      bar(question, field('May', principal), field('do', permission), field('at', path), h('button', 'Ask'), answer),
      principals.element, acts.element, permissions.element, revisions.element, h('h2', 'Script editor'),
      field('Script', script, 'One statement per line. The script is applied atomically.'),
      h('label', replaces, ' Replace all rules, including principals'),
      wrong, result, h('div', { class: 'bar' }, button('Check', check, wrong), button('Apply …', apply, wrong), field('Version', chosen),
        button('Edit the rules of this version', edit, wrong))),
    update(now) {
      principal.value = now.principal ?? '';
      acts.choose(principal.value);
      path.value = now.path ?? '';
      permission.value = now.permission ?? 'READ_TOPIC';
      if (!now.permission) return;
      read({ decide: { principal: principal.value, permission: permission.value, path: now.path } }).then(({ permitted, rule, roles }) =>
        fill(answer, h('b', permitted ? 'Yes' : 'No'), `: ${rule}. Roles: ${roles.join(', ')}.`)).catch(into(answer));
    },
  };
}

const NAME = '"((?:[^"\\\\]|\\\\.)*)"';
const PRINCIPAL = new RegExp(`^add principal ${NAME} hash ${NAME} \\[(.*?)\\](?: locked by ${NAME})?$`);
const ROLE = new RegExp(`^set ${NAME} (?:(?:path|template) ${NAME} permissions|(permissions|default path permissions|includes)) \\[(.*)\\]$`);
/** @type {Record<string, string>} */
const PLACES = { permissions: 'the whole cluster', 'default path permissions': 'paths without a rule', includes: 'includes the roles' };

/** The names in a list of a statement. @param {string} list */
const names = (list) => Array.from(list.matchAll(new RegExp(NAME, 'g')), ([, name]) => unquoted(name));
const randomId = () => String(Math.floor(Math.random() * 2 ** 53));

/** A statement as the cluster prints it: the parts of a principal, or a row of the permissions. @param {string} line */
function parse(line) {
  const [, ...principal] = PRINCIPAL.exec(line) ?? [];
  const [, role, path, kind, permissions] = ROLE.exec(line) ?? [];
  if (principal.length) return principal;
  return role ? [role, path ?? PLACES[kind], permissions || 'none'] : ['–', 'other rule', line];
}
