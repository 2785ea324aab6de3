// The one way to change the cluster: a dialog previews the change, and a list keeps its result after the dialog has closed.

import { attempt, button, field, fill, h, problemText } from './dom.mjs';
import { PASSING, sentence } from './errors.mjs';
import { refreshAll } from './live.mjs';

const DESTRUCTIVE = /^(Close|Drop|Remove|Replace)\b/;
/** Successes beyond this number make room for newer ones. Other results stay until they are dismissed. */
const DONE_MAX = 3;
/** The session may have ended after the change, or because of it. */
const SESSION_ENDED = [201, 221, 222, 225];
const WAITING = 'Sent, but not answered yet. Keep this tab open until the result appears.';
const UNKNOWN = 'It is unknown whether the change was made, so check before you repeat it.';

/** The frame shows this above every page. */
export const results = h('ul', { class: 'results', 'aria-label': 'Results of changes', 'aria-live': 'polite' });
/** What the operator may do, or undefined while that is unknown. @type {Set<string> | undefined} */
let permissions;
let isLoggedIn = false;

/** Whether a change has no result yet. */
export const isWaiting = () => results.querySelector('.waiting') !== null;

/** Takes the dialogs and successes of a login off the page, when it ends and when the next one begins. @param {boolean} begins */
export function changeLogin(begins) {
  isLoggedIn = begins;
  for (const dialog of document.querySelectorAll('dialog')) dialog.close();
  for (const done of results.querySelectorAll('.good')) done.remove();
  permit(undefined);
}

/** Hides the buttons for which the operator lacks the permission. @param {string[] | undefined} granted */
export function permit(granted) {
  permissions = granted && new Set(granted);
  for (const one of document.querySelectorAll('[data-needs]')) one.classList.toggle('denied', !may(one.getAttribute('data-needs') ?? ''));
}

/** @param {string} permission */
export const may = (permission) => permissions?.has(permission) ?? true;

/** @type {Changes.Act} */
export function act(text, permission, open, problem) {
  const element = button(text, open, problem, DESTRUCTIVE.test(text) ? 'danger' : undefined);
  element.setAttribute('data-needs', permission);
  element.classList.toggle('denied', !may(permission));
  return element;
}

/** @type {Changes.Report} */
export async function report(title, run, item = h('li')) {
  /** @param {string} state @param {string} text */
  const show = (state, text) => {
    item.className = state;
    fill(item, h('span', h('b', `${title}: `), text),
      state !== 'waiting' && h('button', { type: 'button', onclick: () => item.remove() }, 'Dismiss'));
  };
  show('waiting', WAITING);
  results.prepend(item);
  try {
    show('good', await run());
    for (const old of [...results.querySelectorAll('.good')].slice(DONE_MAX)) old.remove();
  } catch (error) {
    const { code = 0, name, outcomeUnknown, done = '' } = /** @type {Failure} */ (error);
    const isUnknown = outcomeUnknown ?? (PASSING.includes(code) || SESSION_ENDED.includes(code) || name === 'Closed');
    const text = isUnknown ? `${done} ${UNKNOWN} ${sentence(error)}` : `${done} ${done ? 'The rest was refused' : 'Refused'}. ${sentence(error)}`;
    show(isUnknown ? 'warning' : 'bad', text.trim());
    throw new Error(text.trim(), { cause: error });
  } finally {
    refreshAll();
  }
}

/** @type {Changes.Ask} */
export function ask({ title, content, verb, run, typed }) {
  // A preview that was slow must not appear over the login form.
  if (!isLoggedIn) return;
  const [problem, item] = [problemText(), h('li')];
  const fields = h('fieldset', content);
  const submit = h('button', { class: DESTRUCTIVE.test(verb) ? 'act danger' : 'act' }, verb);
  const check = () => name && name.setCustomValidity(name.value === typed ? '' : `Type ${typed}`);
  const name = typed && h('input', { autocomplete: 'off', oninput: check });
  const send = (/** @type {Event} */ event) => {
    event.preventDefault();
    attempt(submit, async () => {
      cancel.textContent = verb === 'Close' ? 'Back' : 'Close';
      fill(problem, h('span', { class: 'quiet' }, `${WAITING} Closing this dialog does not withdraw the change.`));
      // What is typed from now on would not be sent.
      const reporting = report(title, run, item);
      fields.disabled = true;
      await reporting.finally(() => { fields.disabled = false; });
      dialog.close();
    }, problem);
  };
  const cancel = h('button', { type: 'button', onclick: () => dialog.close() }, 'Cancel');
  const dialog = h('dialog', { 'aria-label': title, onclose: () => dialog.remove() }, h('form', { onsubmit: send },
    h('h2', title), fields, name && field(`Type ${typed} to confirm`, name), problem, submit, cancel));
  if (name) check();
  document.body.append(dialog);
  dialog.showModal();
  // The key that has opened the dialog must not confirm it.
  if (document.activeElement === submit) cancel.focus();
}
