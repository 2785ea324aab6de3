// Dialogs that add, change and remove a principal. Each writes a statement of the security script.

import { act, ask, may } from '../parts/changes.mjs';
import { field, fill, h, problemText } from '../parts/dom.mjs';
import { live } from '../parts/live.mjs';
import { merged } from '../security/difference.mjs';
import { MODIFY, basis, listed, quoted, readRules, warningsOf, warningsView } from '../security/rules.mjs';

const password = () => h('input', { type: 'password', required: true, autocomplete: 'new-password' });

/**
 * A field for roles, with a preview and warnings. `statement` makes the script that the node checks, if there is one yet.
 * @param {Context} context @param {Security.Rules} rules @param {string[]} given @param {(list: string) => string} statement
 */
function rolesField(context, rules, given, statement) {
  const input = h('textarea', { rows: 4, spellcheck: 'false', oninput: review }, given.join('\n'));
  const [preview, warned] = [h('div', { class: 'wrap' }), h('div')];
  const hasRule = (/** @type {string} */ role) => rules.text.includes(`\nset ${quoted(role)} `);
  // An existing role may have a comma or a space in its name.
  const split = (/** @type {string} */ line) => (hasRule(line) || given.includes(line) ? [line] : line.split(',').map((role) => role.trim()));
  const roles = () => [...new Set(input.value.split('\n').flatMap(split).filter(Boolean))];
  const list = () => `[${roles().map(quoted).join(' ')}]`;
  const checked = live(warned, async () => (statement(list()) ? warningsOf(context, { script: statement(list()) }) : []),
    (warnings) => fill(warned, warningsView(warnings)), Infinity);

  function review() {
    fill(preview, h('p', 'The principal gets the roles ', h('code', list()), '.'),
      warningsView(roles().filter((role) => !hasRule(role)).map((role) => `the role ${quoted(role)} has no permissions; check its spelling`)));
    checked.restart();
  }

  review();
  return { content: [field('Roles', input, 'Separate them with commas or line breaks.'), preview, checked.element], input, roles, list, review };
}

/** @param {Context} context */
export function principalActs(context) {
  const [name, problem] = [h('input', { autocomplete: 'off' }), problemText()];

  /** @param {Security.Rules} rules @param {Security.Dialog} dialog */
  function propose(rules, { content, script, done, adopt = () => {}, ...dialog }) {
    const base = basis(context, rules, adopt);
    ask({ ...dialog, content: [content, base.element], run: async () => `${done()} ${await base.apply({ script: script() })}` });
  }

  /** @param {string} who */
  const ownLogin = (who) => who === context.me().principal && h('p', { class: 'warning' }, 'This is your principal, so you will be logged out.');

  async function add() {
    const rules = await readRules(context);
    const [who, secret] = [h('input', { required: true, autocomplete: 'off', oninput: named }), password()];
    const statement = (/** @type {string} */ list, word = 'only for the check') =>
      who.value && `add principal ${quoted(who.value)} ${quoted(word)} ${list}`;
    const given = rolesField(context, rules, ['CLIENT'], statement);
    function named() {
      who.setCustomValidity(who.value === who.value.trim() ? '' : 'Remove the spaces before and after the name.');
      given.review();
    }
    propose(rules, {
      title: 'Add a principal', verb: 'Add', content: [field('Name', who), field('Password', secret), given.content],
      script: () => statement(given.list(), secret.value), done: () => `Added ${who.value} with the roles ${given.list()}.`,
    });
  }

  /** @type {Security.Open} */
  function changeRoles({ name: who, roles }, rules) {
    const statement = (/** @type {string} */ list) => `assign roles ${quoted(who)} ${list}`;
    const given = rolesField(context, rules, roles, statement);
    const linesOf = (/** @type {Security.Rules} */ some) => some.principals.get(who)?.roles.join('\n') ?? '';
    propose(rules, {
      title: `Roles of ${listed(who)}`, verb: 'Change', content: given.content,
      script: () => statement(given.list()), done: () => `It has the roles ${given.list()}.`,
      adopt(before, now) {
        given.input.value = merged(linesOf(before), given.roles().join('\n'), linesOf(now)).trim();
        given.review();
      },
    });
  }

  /** @type {Security.Open} */
  function setPassword({ name: who }, rules) {
    const secret = password();
    const effect = h('p', 'Its console logins end in all tabs. Its other clients stay connected, and its tokens stay valid. ',
      'If the password has leaked, end those too with ', h('code', 'quorate security revoke'), '.');
    propose(rules, {
      title: `Password of ${listed(who)}`, verb: 'Set', content: [field('New password', secret), effect, ownLogin(who)],
      script: () => `set password ${quoted(who)} ${quoted(secret.value)}`, done: () => 'The password is set, and its console logins have ended.',
    });
  }

  /** @type {Security.Open} */
  function remove({ name: who, roles }, rules) {
    const effect = `The principal can no longer log in. Its sessions, console logins, tokens and tickets end. Its roles are: ${listed(...roles)}.`;
    propose(rules, {
      title: `Remove ${listed(who)}`, verb: 'Remove', typed: who.trim() || 'remove', content: [h('p', { class: 'wrap' }, effect), ownLogin(who)],
      script: () => `remove principal ${quoted(who)}`, done: () => 'Removed 1 principal, and ended its sessions.',
    });
  }

  /** A button that acts on the named principal. @param {string} text @param {Security.Open} open */
  const onChosen = (text, open) => act(text, MODIFY, async () => {
    const who = name.value;
    const rules = await readRules(context);
    const principal = rules.principals.get(who);
    if (!principal) throw new Error(`${who && `There is no principal ${quoted(who)}. `}Choose a principal in the table, or type its name.`);
    open(principal, rules);
  }, problem);

  return {
    element: h('div', { 'data-needs': MODIFY, class: !may(MODIFY) && 'denied' }, h('div', { class: 'bar' }, field('Principal', name),
      onChosen('Change roles …', changeRoles), onChosen('Set password …', setPassword), onChosen('Remove …', remove),
      act('Add a principal …', MODIFY, add, problem)), problem),
    choose: (/** @type {string} */ who) => { name.value = who; },
  };
}
