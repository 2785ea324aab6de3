// Asks before an act, and shows what it would do.

import { attempt, field, fill, h, problemText } from './dom.mjs';

const DESTRUCTIVE = /^(Close|Drop|Remove|Replace)\b/;

/**
 * The dialog closes when `run` has done it, and shows the error otherwise. `typed`: a text that has to be typed for it.
 * @type {(title: string, content: Child, verb: string, run: Action, typed?: string | false) => void}
 */
export function ask(title, content, verb, run, typed) {
  const problem = problemText();
  const act = h('button', { class: DESTRUCTIVE.test(verb) ? 'act danger' : 'act' }, verb);
  const check = () => name && name.setCustomValidity(name.value === typed ? '' : `Type ${typed}`);
  const name = typed && h('input', { autocomplete: 'off', oninput: check });
  const submit = (/** @type {Event} */ event) => {
    event.preventDefault();
    attempt(act, async () => {
      cancel.textContent = 'Close';
      fill(problem, 'Sent. Closing this dialog does not withdraw it.');
      await run();
      dialog.close();
    }, problem);
  };
  const cancel = h('button', { type: 'button', onclick: () => dialog.close() }, 'Cancel');
  const dialog = h('dialog', { 'aria-label': title, onclose: () => dialog.remove() }, h('form', { onsubmit: submit },
    h('h2', title), content, name && field(`Type ${typed} to confirm`, name), problem, act, cancel));
  if (name) check();
  document.body.append(dialog);
  dialog.showModal();
}
