// Dialogs that add, change and remove a principal. Each writes a statement of the security script.

import { ask } from '../parts/dialog.mjs';
import { button, field, h, problemText } from '../parts/dom.mjs';

/** @param {string} text */
const quoted = (text) => `"${text.replace(/["\\]/g, '\\$&').replaceAll('\n', '\\n')}"`;
/** A name as the cluster prints it between quotes. @param {string} text */
export const unquoted = (text) => text.replace(/\\(.)/g, (_, letter) => (letter === 'n' ? '\n' : letter));
/** @param {string} lines */
const roleList = (lines) => `[${lines.split('\n').map((role) => role.trim()).filter(Boolean).map(quoted).join(' ')}]`;

/** `apply` runs a script. `rolesOf` gives the roles of a principal, if it exists. @type {PrincipalActs} */
export function principalActs(apply, rolesOf) {
  const [name, problem] = [h('input', { autocomplete: 'off' }), problemText()];
  const password = () => h('input', { type: 'password', required: true, autocomplete: 'new-password' });
  const roles = (/** @type {string[]} */ given) => h('textarea', { rows: 4 }, given.join('\n'));
  const PER_LINE = 'One role per line.';

  function add() {
    const [who, secret, given] = [h('input', { required: true, autocomplete: 'off' }), password(), roles(['CLIENT'])];
    ask('Add a principal', [field('Name', who), field('Password', secret), field('Roles', given, PER_LINE)], 'Add',
      () => apply(`add principal ${quoted(who.value)} ${quoted(secret.value)} ${roleList(given.value)}`));
  }

  /** A button that acts on the named principal. @param {string} text @param {(who: string, roles: string[]) => void} act @param {'danger'} [kind] */
  const onChosen = (text, act, kind) => button(text, () => {
    const given = rolesOf(name.value);
    if (!given) throw new Error('Choose a principal in the table, or type its name.');
    act(name.value, given);
  }, problem, kind);

  const element = h('div', h('div', { class: 'bar' }, field('Principal', name),
    onChosen('Change roles …', (who, now) => {
      const given = roles(now);
      ask(`Roles of ${who}`, field('Roles', given, PER_LINE), 'Change', () => apply(`assign roles ${quoted(who)} ${roleList(given.value)}`));
    }),
    onChosen('Set password …', (who) => {
      const secret = password();
      ask(`Password of ${who}`, field('New password', secret), 'Set', () => apply(`set password ${quoted(who)} ${quoted(secret.value)}`));
    }),
    onChosen('Remove …', (who) =>
      ask(`Remove ${who}`, h('p', 'The principal can no longer log in, and its sessions end.'), 'Remove', () => apply(`remove principal ${quoted(who)}`), who), 'danger'),
    button('Add a principal …', add, problem)), problem);
  return { element, choose: (who) => { name.value = who; } };
}
