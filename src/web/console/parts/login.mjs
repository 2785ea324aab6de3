// Logging in and out.

import { report } from './changes.mjs';
import { attempt, bar, field, h, problemText } from './dom.mjs';
import { health, probeNodes } from './health.mjs';

const LOGIN_SECONDS = 12 * 3600;
/** The cluster closes the sessions of a login that has ended with one of these codes, perhaps before it answers. */
const WITHDRAWN = [221, 409];
const ORIGIN_LOST = 'The node of this page does not answer. Start it, or open the console of another node.';

/**
 * Only a running node can delete the login's cookie, so this second cookie notes the logout for the other tabs and for later visits.
 * Its name includes an address, because the clusters of one host share their cookies.
 */
const marker = () => `quorate-logout-${encodeURIComponent(health.nodes.map(({ web }) => web).sort()[0])}`;
/** @param {number} seconds */
const mark = (seconds) => { document.cookie = `${marker()}=1; Max-Age=${seconds}; Path=/; SameSite=Strict`; };

export const isLoggedOut = () => document.cookie.split('; ').includes(`${marker()}=1`);

/** Deletes the cookie and its token. */
export async function deleteCookie() {
  const answer = await fetch('/v1/logout', { method: 'POST' });
  if (!answer.ok) throw new Error((await answer.json()).detail);
}

/** Ends the login in all tabs. `withdraw` does that through the session, which any node can serve. @param {() => Promise<unknown>} withdraw */
export async function logOut(withdraw) {
  mark(LOGIN_SECONDS);
  await report('Log out', async () => {
    const withdrawn = withdraw().catch((error) => {
      if (!WITHDRAWN.includes(error.code)) throw Object.assign(error, { outcomeUnknown: true });
    });
    await Promise.any([withdrawn, deleteCookie()]).catch(({ errors }) => Promise.reject(errors[0]));
    return 'The login has ended.';
  }).catch(() => {});
}

/** @param {() => Promise<void>} loggedIn @param {string | false} reason */
export function loginForm(loggedIn, reason) {
  const [name, wrong] = [h('input', { autocomplete: 'username' }), problemText()];
  const password = h('input', { type: 'password', autocomplete: 'current-password' });
  const submit = async () => {
    const body = JSON.stringify({ principal: name.value, password: password.value });
    const answer = await fetch('/v1/login', { method: 'POST', body }).catch(() => {});
    if (!answer || answer.status >= 500) probeNodes();
    if (!answer) throw new Error(ORIGIN_LOST);
    if (!answer.ok) {
      const { detail, code } = await answer.json();
      throw Object.assign(new Error(detail), { code });
    }
    mark(0);
    await loggedIn();
  };
  const form = bar((event) => attempt(/** @type {Element} */ (event.submitter), submit, wrong),
    field('Principal', name), field('Password or token', password), h('button', 'Log in'));
  const hint = h('p', { class: 'quiet' }, 'With a token from your identity provider, leave the principal empty.');
  return { element: h('div', h('h1', 'Log in'), reason && h('p', reason), form, hint, wrong), focus: () => name.focus() };
}
