// Who may do what: principals, roles and permissions, one question answered with its rule, and the script editor.

import { article, bar, clock, count, field, fill, h, say } from '../parts/dom.mjs';
import { PASSING, sentence } from '../parts/errors.mjs';
import { live } from '../parts/live.mjs';
import { address, change } from '../parts/route.mjs';
import { table } from '../parts/table.mjs';
import { listing, statements } from '../security/difference.mjs';
import { editor } from '../security/editor.mjs';
import { listed, readRules } from '../security/rules.mjs';
import { principalActs } from './principals.mjs';

const PERMISSIONS_MAX = 200;
/** A page of the rules that starts here has only their version. */
const END = 2 ** 32 - 1;

/** @type {MakePage} */
export function security(context) {
  const [title, chosen, more, script] = [h('p'), h('p', { class: 'wrap' }), h('p', { class: 'quiet' }), h('section', { class: 'detail' })];
  const search = h('input', { type: 'search', oninput: draw });
  const [acts, scripts, asked] = [principalActs(context), editor(context), question(context)];
  /** @type {Params} */
  let parameters = {};
  /** @type {{ rules: Security.Rules, changes: Answer.Revision[] } | undefined} */
  let shown;

  /** @type {Table<Security.Principal>} */
  const principals = table('Principals', [
    ['Principal', (one) => listed(one.name), { href: (one) => address('security', { principal: one.name }) }],
    ['Roles', (one) => listed(...one.roles)], ['Changed only by', 'lockedBy'],
  ], { long: true, key: (one) => one.name });
  /** @type {Table<string[]>} */
  const permissions = table('Permissions', [['Role and place', 0, { mark: () => 'wrap' }], ['Permissions', 1, { mark: () => 'wrap' }]]);
  /** @type {Table<Answer.Revision>} */
  const revisions = table('Changes', [
    ['Version', 'version', { href: (one) => address('security', { revision: `${one.version}` }) }], ['Time', (one) => clock(one.wall_time_ms)],
    ['By', (one) => one.principal || 'the cluster'], ['Script', (one) => (one.replaces ? 'Replaced all rules' : one.script.slice(0, 200))],
  ], { long: true, key: (one) => `${one.version}` });

  async function read() {
    const { version } = await context.read({ security_rules: { from: END } });
    if (version === shown?.rules.version) return shown;
    return { rules: await readRules(context), changes: (await context.read('security_revisions')).revisions.reverse() };
  }

  function draw() {
    if (!shown) return;
    const { rules, changes } = shown;
    const matches = (/** @type {string[]} */ texts) => texts.join(' ').toLowerCase().includes(search.value.trim().toLowerCase());
    const [found, instead] = [rules.permissions.filter(matches), search.value && 'None matches the search.'];
    say(title, `The rules have version ${rules.version}.`);
    principals.show([...rules.principals.values()].filter((one) => matches([one.name, ...one.roles])), instead);
    permissions.show(found.slice(0, PERMISSIONS_MAX), instead);
    say(more, found.length > PERMISSIONS_MAX ? `These are the first ${PERMISSIONS_MAX} of ${count(found.length)} rules. Search for the others.` : '');
    revisions.show(changes);
    const principal = rules.principals.get(parameters.principal ?? '');
    say(chosen, principal ? `${listed(principal.name)} has these roles: ${listed(...principal.roles)}.` : '');
    const revision = changes.find((one) => `${one.version}` === parameters.revision);
    fill(script, parameters.revision && [h('h2', `Script of version ${parameters.revision}`),
      revision ? listing(statements(revision.script)) : h('p', 'The cluster does not keep this change.')]);
  }

  const lists = live([title, asked.element, h('div', { class: 'bar' }, field('Search principals and rules', search)), principals.element, chosen,
    acts.element, permissions.element, more, revisions.element, script, scripts.element], read, (now) => {
    if (now === shown) return;
    shown = now;
    scripts.show(now.rules);
    draw();
  });

  return {
    element: article('Security', lists.element),
    update(now) {
      parameters = now;
      acts.choose(now.principal ?? '');
      asked.update(now);
      draw();
      if (now.revision) script.scrollIntoView({ block: 'nearest' });
    },
  };
}

/** The form "Who may do what". Its answer repeats the question, because the fields may have been edited since. @param {Context} context */
function question({ read }) {
  const [principal, permission, path] = [h('input', { placeholder: '(anonymous)' }), h('input', { required: true }), h('input')];
  const answer = h('output', { class: 'wrap' });
  /** @type {Params} */
  let asked = {};

  async function decide() {
    const { principal: who = '', permission: what, path: where } = asked;
    try {
      const { permitted, rule, roles } = await read({ decide: { principal: who, permission: what, path: where } });
      const deed = `${who ? listed(who) : 'an anonymous client'} may ${permitted ? '' : 'not '}${what}${where ? ` at ${where}` : ''}`;
      return [permitted ? 'Yes' : 'No', `, ${deed} (${rule}). Roles: ${listed(...roles)}.`];
    } catch (error) {
      // A refusal, for example of a principal that was removed, replaces the former answer.
      const { code } = /** @type {Failure} */ (error);
      if (!code || PASSING.includes(code)) throw error;
      return ['', sentence(error)];
    }
  }

  const decided = live(answer, decide, ([verdict, reason]) => {
    if (answer.textContent !== verdict + reason) fill(answer, h('b', verdict), reason);
  });
  const submit = () => change({ principal: principal.value, permission: permission.value, path: path.value, revision: '' });
  decided.element.hidden = true;
  return {
    element: h('section', h('h2', 'Who may do what'),
      bar(submit, field('May', principal), field('do', permission), field('at', path), h('button', 'Ask')), decided.element),
    /** @param {Params} now */
    update(now) {
      asked = now;
      [principal.value, permission.value, path.value] = [now.principal ?? '', now.permission ?? 'READ_TOPIC', now.path ?? ''];
      decided.element.hidden = !now.permission;
      decided.restart();
    },
  };
}
