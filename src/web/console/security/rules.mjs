// Reads the security rules, and changes them on the condition that they still have the version that the operator saw.

import { button, fill, h, problemText } from '../parts/dom.mjs';
import { difference, differenceView, statements } from './difference.mjs';

export const MODIFY = 'MODIFY_SECURITY';
const [CLOSED, CONFLICT] = [221, 404];
const LOGGED_OUT = 'Your login ended before the answer arrived, as it does when you set your own password or remove your own principal.';
export const NAME = '"((?:[^"\\\\]|\\\\.)*)"';
const PRINCIPAL = new RegExp(`^add principal ${NAME} hash ${NAME} \\[(.*?)\\](?: locked by ${NAME})?$`);
const ROLE = new RegExp(`^set ${NAME} (?:(?:path|template) ${NAME} permissions|(permissions|default path permissions|includes)) \\[(.*)\\]$`);
/** @type {Record<string, string>} */
const PLACES = { permissions: 'in the whole cluster', 'default path permissions': 'at paths without a rule', includes: 'includes the roles' };

/** @param {string} text */
export const quoted = (text) => `"${text.replace(/["\\]/g, '\\$&').replaceAll('\n', '\\n')}"`;
/** A name as the cluster prints it between quotes. @param {string} text */
export const unquoted = (text) => text.replace(/\\(.)/g, (_, letter) => (letter === 'n' ? '\n' : letter));
/** Names for the screen. One that would look like another name, or like two, is quoted. @param {string[]} names */
export const listed = (...names) => names.map((name) => (/^\s|,|\s\s|\s$/.test(name) ? quoted(name) : name)).join(', ') || 'none';

/** The rules of a version, by default the newest. @param {Context} context @param {number} [version] @returns {Promise<Security.Rules>} */
export async function readRules({ read }, version) {
  let part = await read({ security_rules: { version, from: 0 } });
  let text = part.script;
  while (part.next) {
    part = await read({ security_rules: { version: part.version, from: part.next } });
    text += part.script;
  }
  /** @type {Security.Rules} */
  const rules = { version: part.version, text, principals: new Map(), permissions: [] };
  for (const line of statements(text)) {
    const [, name, , list, lockedBy] = PRINCIPAL.exec(line) ?? [];
    const [, role, path, kind, granted] = ROLE.exec(line) ?? [];
    if (name !== undefined) {
      const roles = Array.from(list.matchAll(new RegExp(NAME, 'g')), ([, one]) => unquoted(one));
      rules.principals.set(unquoted(name), { name: unquoted(name), roles, lockedBy: lockedBy && unquoted(lockedBy) });
    } else if (role) rules.permissions.push([`${listed(unquoted(role))} ${PLACES[kind] ?? `at ${unquoted(path)}`}`, granted || 'none']);
    else rules.permissions.push(['Other rule', line]);
  }
  return rules;
}

const randomId = () => String(crypto.getRandomValues(new BigUint64Array(1))[0]);

/** The node's warnings about a script. It throws if the node would refuse the script. @param {Context} context @param {Security.Script} script */
export async function warningsOf({ read }, script) {
  const answer = await read({ change_security: { ...script, id: randomId(), check: true, warns: true } });
  return typeof answer === 'number' ? [] : answer.warnings;
}

/** @param {string[]} warnings */
export const warningsView = (warnings) => warnings.map((warning) => h('p', { class: 'warning' }, `Warning: ${warning}.`));

/** @type {Security.MakeBasis} */
export function basis(context, seen, adopt) {
  const element = h('div');
  let newest = seen.version;

  /** @param {Security.Rules} now */
  function compare(now) {
    if (now.version === newest) return;
    newest = now.version;
    const proceed = () => {
      adopt(seen, now);
      seen = now;
      fill(element);
    };
    fill(element, now.version !== seen.version && [
      h('p', { class: 'warning' }, `The rules have changed from version ${seen.version} to ${now.version} since you began.`),
      differenceView(difference(seen.text, now.text)), h('p', button(`Continue with version ${now.version}`, proceed, problemText())),
    ]);
  }

  /** @param {Security.Rules} now */
  function conflict(now) {
    compare(now);
    return new Error(`The rules have changed since version ${seen.version}, so your change was not made. Your input is kept: `
      + `check the difference beside it, choose “Continue with version ${now.version}”, and try again.`);
  }

  return {
    element,
    compare,
    async confirmed() {
      const now = await readRules(context);
      if (now.version !== seen.version) throw conflict(now);
      return now;
    },
    async apply(script, expected = seen.version) {
      try {
        // The node looks for the id before it compares the versions, so a repeated change is made once, and has no conflict with itself.
        return `The rules have version ${await context.insist({ change_security: { ...script, id: randomId(), expected } })}.`;
      } catch (error) {
        const { code } = /** @type {Failure} */ (error);
        if (code === CLOSED) throw Object.assign(new Error(LOGGED_OUT, { cause: error }), { outcomeUnknown: true });
        const now = code === CONFLICT && await readRules(context).catch(() => {});
        throw now && now.version !== seen.version ? conflict(now) : error;
      }
    },
  };
}
