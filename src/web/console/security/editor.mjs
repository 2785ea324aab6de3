// The script editor, which changes some of the rules or replaces all of them.

import { act, ask, may } from '../parts/changes.mjs';
import { button, counted, field, fill, h, problemText } from '../parts/dom.mjs';
import { difference, differenceView, listing, merged, statements } from './difference.mjs';
import { MODIFY, NAME, basis, listed, readRules, unquoted, warningsOf, warningsView } from './rules.mjs';

const ADDS_OR_REMOVES = new RegExp(`^(add|remove)\\s+principal\\s*${NAME}`, 'i');

/** It outlives a change of the page and of the session. @type {[principal: string | undefined, ReturnType<typeof newEditor>] | undefined} */
let kept;

/** @param {Context} context */
export function editor(context) {
  const { principal } = context.me();
  if (!kept || kept[0] !== principal) kept = [principal, newEditor(context)];
  return kept[1];
}

/** The principals that a script deletes, even if it adds their names again. @param {Security.Rules} rules @param {Security.Script} script */
function removedBy(rules, { script, replaces }) {
  const [added, removed] = [new Set(), new Set()];
  for (const line of statements(script)) {
    const [, verb, name] = ADDS_OR_REMOVES.exec(line) ?? [];
    if (verb) (verb.toLowerCase() === 'add' ? added : removed).add(unquoted(name));
  }
  return [...rules.principals.keys()].filter((name) => removed.has(name) || (replaces && !added.has(name)));
}

/** @param {Context} context */
function newEditor(context) {
  const [problem, result, notice] = [problemText(), h('output'), h('div')];
  const placeholder = 'add principal "dashboard" "its password" ["CLIENT"]';
  const text = h('textarea', { rows: 12, spellcheck: 'false', placeholder, oninput: edited });
  const replaces = h('input', { type: 'checkbox', onchange: edited });
  const version = h('input', { type: 'number', min: 0, placeholder: 'current' });
  /** @type {Security.Rules | undefined} */
  let shown;
  /** The rules from which the text started, unless the editor is empty. @type {Security.Basis | undefined} */
  let base;
  let loaded = '';

  /** @param {Security.Rules} [rules] */
  function begin(rules) {
    base = rules && basis(context, rules, (before, now) => {
      if (replaces.checked) text.value = merged(before.text, text.value, now.text);
      edited();
    });
    fill(notice, base?.element);
  }

  function edited() {
    for (const place of [problem, result]) fill(place);
    if (!text.value) begin();
    else if (!base) begin(shown);
  }

  async function load() {
    if (!version.reportValidity()) return;
    const now = await readRules(context);
    const wanted = version.value ? await readRules(context, version.valueAsNumber) : now;
    if (text.value.trim() && text.value !== loaded) throw new Error('The editor has text that you have not applied. Apply or delete it first.');
    [text.value, loaded, replaces.checked] = [wanted.text, wanted.text, true];
    begin(now);
    fill(result, `Version ${wanted.version} is in the editor.`);
  }

  async function checked() {
    const [from, script] = [base, { script: text.value, replaces: replaces.checked }];
    fill(result);
    if (!from || statements(script.script).length === 0) throw new Error('The script has no statements.');
    return { from, script, rules: await from.confirmed(), warnings: warningsView(await warningsOf(context, script)) };
  }

  async function check() {
    const { rules, warnings } = await checked();
    fill(result, `The script is valid for version ${rules.version} of the rules.`, warnings);
  }

  async function apply() {
    const { from, script, rules, warnings } = await checked();
    const [lines, gone] = [statements(script.script), removedBy(rules, script)];
    const changes = difference(rules.text, script.script);
    // The node restores no token that has been removed.
    changes.added = changes.added.filter((line) => !line.startsWith('add token '));
    if (script.replaces && changes.added.length + changes.removed.length === 0) throw new Error('The script does not differ from the rules.');
    const loss = gone.length > 0 && counted(gone.length, 'principal');
    ask({
      title: script.replaces ? 'Replace all rules' : 'Apply the script',
      content: [
        h('p', `The script ${script.replaces ? 'replaces all rules of' : 'changes'} version ${rules.version}.`), warnings,
        loss && h('p', { class: 'bad wrap' }, `It removes ${loss}, whose sessions end: ${listed(...gone)}.`),
        script.replaces ? differenceView(changes) : listing(lines),
      ],
      verb: script.replaces ? 'Replace' : 'Apply',
      typed: loss && `remove ${gone.length}`,
      async run() {
        const now = await from.apply(script, rules.version);
        // The operator may have closed the dialog, and written on.
        if (text.value === script.script) {
          [text.value, replaces.checked] = ['', false];
          edited();
        }
        return `Applied ${counted(lines.length, 'statement')}${loss ? `, and removed ${loss}` : ''}. ${now}`;
      },
    });
  }

  return {
    element: h('section', { 'data-needs': MODIFY, class: !may(MODIFY) && 'denied' }, h('h2', 'Script editor'),
      h('div', { class: 'bar' }, field('Version', version), button('Edit the rules of this version', load, problem)),
      field('Script', text, 'One statement per line. The script is applied atomically.'),
      h('label', replaces, ' Replace all rules, including principals'), notice, problem, result,
      h('div', { class: 'bar' }, button('Check', check, problem), act('Apply …', MODIFY, apply, problem))),
    /** @param {Security.Rules} rules */
    show(rules) {
      shown = rules;
      base?.compare(rules);
    },
  };
}
