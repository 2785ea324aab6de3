// The frame of the console: its session, the menu, and the page that the address names.

import { connect } from '/client/quorate.mjs';
import { changeLogin, isWaiting, permit, results } from './parts/changes.mjs';
import { article, fill, h, say } from './parts/dom.mjs';
import { PASSING, sentence } from './parts/errors.mjs';
import { doubt, drawAlarms, findNodes, forget, health, probeNodes, readStatus, STATUS_MS } from './parts/health.mjs';
import { ageText } from './parts/live.mjs';
import { deleteCookie, isLoggedOut, loginForm, logOut } from './parts/login.mjs';
import { address, route } from './parts/route.mjs';
import { samples } from './parts/samples.mjs';

const PAGES = ['overview', 'network', 'topics', 'views', 'queues', 'sessions', 'locks', 'log', 'security', 'metrics', 'settings'];
/** @type {(name: string) => Promise<Record<string, MakePage>>} */
const load = (name) => import(`./pages/${name}.mjs`);
// It arrives while the session is opened.
load(PAGES.includes(route().page) ? route().page : PAGES[0]).catch(() => {});
/** Pages read again by themselves, so a read that hangs should fail early. */
const READ_MS = 10_000;
const CONNECT_MS = 4000;
/** Wrong credentials, or none: the cookie is old or missing. */
const UNKNOWN = [402, 403];
const ENDED = 'Your login has ended, for example by a logout in another tab, a new password or the removal of the principal.';

const [where, age, user, main] = [h('span'), h('b', { class: 'bad' }), h('span'), h('main', 'Connecting to a node.')];
const links = PAGES.map((name) => h('a', { href: address(name) }, name[0].toUpperCase() + name.slice(1)));

/** The session, which another node continues when the one that serves it ends. @type {Api.Session} */
let session;
/** It is empty without a login. @type {Me} */
let me = {};
/** @type {Page | undefined} */
let page;
/** @type {string | undefined} */
let shown;

/** @param {Api.Session} through @param {string | object} query */
async function insist(through, query) {
  for (;;) {
    try {
      return await through.read(query, { timeout: Infinity });
    } catch (error) {
      if (!PASSING.includes(/** @type {Failure} */ (error).code ?? 0)) throw error;
      await new Promise((resolve) => setTimeout(resolve, STATUS_MS));
    }
  }
}

const context = /** @type {Context} */ ({
  /** It is answered without a quorum too, and the frame then says how old the answer may be. */
  read: (/** @type {string | object} */ query) => session.read(query, { level: 'stale', timeout: READ_MS }),
  insist: (/** @type {object} */ query) => insist(session, query),
  command: async (command) => Object.values((await session.command(command, { timeout: Infinity })).reply ?? {})[0],
  /** Calls `take` with each event of the selected topics. Gives a function that ends it. */
  watch(selector, take, failed, loaded) {
    try {
      return session.on(selector, (path, value, event) => take(event), failed, loaded);
    } catch (error) {
      // The client refuses some invalid selectors itself.
      failed(/** @type {Error} */ (error));
      return undefined;
    }
  },
  me: () => me,
  entry: () => Math.max(0, ...(health.status?.nodes ?? []).map((node) => node.applied_index ?? 0)),
});

async function look() {
  if (!me.session) return;
  if (!health.isCurrent()) probeNodes();
  const permitting = context.read('own_permissions').then(({ json }) => permit(json), () => {});
  await Promise.all([permitting, readStatus(session, context.read, () => me.node).then(draw)]);
}

function draw() {
  if (!me.session) return;
  if (isLoggedOut()) {
    leave().close();
    askForLogin(ENDED);
    return;
  }
  const { status } = health;
  const isConfirmed = drawAlarms(me.node);
  say(where, health.isCurrent() ? `You are on ${me.node}.${status ? ` Leader: ${status.leader ?? 'none'}.` : ''}` : 'Connecting to a node.');
  say(age, isConfirmed ? '' : ageText());
  main.className = isConfirmed ? '' : 'stale';
  if (status) page?.status?.(status, health.isCurrent());
}

async function show() {
  const { page: name } = route();
  if (!me.session) return;
  if (!PAGES.includes(name)) {
    location.replace(address(PAGES[0]));
    return;
  }
  if (name !== shown) {
    const failed = () => ({ [name]: () => ({ element: article('Not loaded', 'The node of this page has ended. Open the console of another node.') }) });
    const { [name]: make } = await load(name).catch(failed);
    // Another one may have been chosen meanwhile.
    if (!me.session || route().page !== name || name === shown) return;
    page?.close?.();
    page = make(context);
    fill(main, page.element);
    for (const link of links) link.ariaCurrent = link.hash === address(name) ? 'page' : null;
    const title = main.querySelector('h1');
    if (shown) title?.focus();
    document.title = `${title?.textContent} – Quorate`;
    shown = name;
    draw();
  }
  page?.update?.(route().parameters);
}

/** Takes everything of the login off the page, and returns its session. */
function leave() {
  page?.close?.();
  [me, shown, page, main.className] = [{}, undefined, undefined, ''];
  changeLogin(false);
  for (const place of [where, age, user, main]) fill(place);
  forget();
  return session;
}

/** @param {string | false} reason */
function askForLogin(reason) {
  const form = loginForm(begin, reason);
  forget();
  document.title = 'Quorate';
  fill(main, form.element);
  form.focus();
}

async function endLogin() {
  const ending = leave();
  askForLogin(false);
  await logOut(() => insist(ending, 'log_out'));
  await ending.close();
}

/** Returns false if somebody has to log in. @param {boolean} mayDeleteCookie */
async function open(mayDeleteCookie) {
  // A session without credentials would be audited as a refusal. If this node has ended, the others are tried.
  const credentials = fetch('/console/credentials', { signal: AbortSignal.timeout(STATUS_MS) }).then((answer) => answer.json()).catch(() => true);
  const [hasCredentials] = await Promise.all([credentials, findNodes()]);
  if (hasCredentials === false) return false;
  if (isLoggedOut()) {
    deleteCookie().catch(() => {});
    return false;
  }
  // The console starts over when its session ends, since the cookie may be gone or belong to somebody else by then.
  const options = { renewSession: false, jsonText: true, connectTimeout: CONNECT_MS };
  const opened = await connect(['/', ...health.nodes.map(({ web }) => web)], options).catch(async (error) => {
    if (!UNKNOWN.includes(error.code)) throw error;
    // A cookie that is no longer valid would be audited as a refusal at every visit.
    if (mayDeleteCookie) await deleteCookie().catch(() => {});
  });
  if (!opened) return false;
  session = opened;
  const info = await context.read('session_info').catch((error) => {
    opened.close();
    throw new Error(sentence(error));
  });
  if (!info.principal) {
    opened.close();
    return false;
  }
  const own = (me = { ...info });
  changeLogin(true);
  opened.addEventListener('closed', () => {
    if (me !== own) return;
    leave();
    begin(ENDED);
  });
  opened.addEventListener('disconnected', () => {
    if (me !== own) return;
    doubt();
    look();
  });
  opened.addEventListener('reconnected', ({ node }) => {
    own.node = node;
    look();
  });
  context.samples ??= samples(context.read, () => page?.samples?.());
  await look();
  if (me !== own) return true;
  fill(user, me.principal, h('button', { type: 'button', onclick: endLogin }, 'Log out'));
  await show();
  // They have to be here when the node that serves them ends.
  await Promise.allSettled(PAGES.map(load));
  return true;
}

/** Opens a session as soon as there is a node. @param {string | false} reason why a login may be needed */
async function begin(reason = false) {
  try {
    // A login in another tab may have ended this one, and be about to set its cookie.
    if (!await open(reason !== ENDED)) askForLogin(reason);
  } catch (error) {
    const { code, cause } = /** @type {Failure} */ (error);
    if (code) {
      askForLogin(sentence(error));
      return;
    }
    fill(main, h('h1', 'No node serves this page'), h('p', { class: 'problem' }, sentence(cause ?? error)), h('p', 'The page keeps trying.'));
    probeNodes();
    setTimeout(begin, STATUS_MS, reason);
  }
}

document.body.append(h('header', h('b', 'Quorate'), h('span', where, ' ', age), user), h('div', { class: 'news' }, health.element, results),
  h('nav', { class: 'menu', 'aria-label': 'Pages' }, links), main);
addEventListener('hashchange', show);
addEventListener('beforeunload', (event) => isWaiting() && event.preventDefault());
setInterval(look, STATUS_MS);
setInterval(draw, 1000);
begin();
