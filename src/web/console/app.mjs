// The frame of the console: log-in, menu, alarms, and the page that the address names.

import { connect } from '/client/quorate.mjs';
import { article, attempt, bar, button, field, fill, h, problemText } from './parts/dom.mjs';
import { address, route } from './parts/route.mjs';
import { samples } from './parts/samples.mjs';

const PAGES = ['overview', 'network', 'topics', 'views', 'queues', 'sessions', 'locks', 'log', 'security', 'metrics', 'settings'];
/** @type {(name: string) => Promise<Record<string, MakePage>>} */
const load = (name) => import(`./pages/${name}.mjs`);
// It arrives while the session is opened.
load(PAGES.includes(route().page) ? route().page : PAGES[0]).catch(() => {});
const STATUS_MS = 2000;
/** Pages read again by themselves, so a read that hangs should fail early. */
const READ_MS = 10_000;
/** Wrong credentials, or none: the cookie is old or missing. */
const UNKNOWN = [402, 403];
/** States in which somebody has to do something. */
const ALARMING = ['quarantined', 'poisoned', 'read-only'];

const problem = problemText();
const [where, user, alarms, main] = [h('span'), h('span'), h('p', { role: 'status' }), h('main', 'Connecting to a node.')];
const links = PAGES.map((name) => h('a', { href: address(name) }, name[0].toUpperCase() + name.slice(1)));

/** The session, which another node continues when the one that serves it ends. @type {Api.Session} */
let session;
/** @type {Promise<unknown> | undefined} */
let loggingOut;
let urls = ['/'];
/** @type {Me} */
let me = {};
/** @type {Answer.Status | undefined} */
let status;
/** When a quorum, and each member by name, was last seen. @type {Map<string, number>} */
const seen = new Map();
/** @type {Page | undefined} */
let page;
/** @type {string | undefined} */
let shown;

const context = /** @type {Context} */ ({
  /** Without a quorum too: then the frame says how old the answer may be. */
  read: (/** @type {string | object} */ query) => session.read(query, { level: 'stale', timeout: READ_MS }),
  command: async (command) => Object.values((await session.command(command)).reply ?? {})[0],
  /** Calls `take` with each event of the selected topics. Gives a function that ends it. */
  watch(selector, take, failed) {
    try {
      return session.on(selector, (path, value, event) => take(event), failed);
    } catch (error) {
      // The client refuses some invalid selectors itself.
      failed(/** @type {Error} */ (error));
      return undefined;
    }
  },
  me: () => me,
  entry: () => Math.max(0, ...(status?.nodes ?? []).map((node) => node.applied_index ?? 0)),
  refresh: look,
});

async function look() {
  if (!me.session) return;
  try {
    ({ json: status } = await context.read('cluster_status'));
    for (const node of status.nodes) {
      if (node.state) seen.set(node.name, Date.now());
      node.seen = seen.get(node.name);
    }
    if (status.quorum.live >= status.quorum.needed) seen.set('', Date.now());
    page?.status?.(status);
    fill(problem);
  } catch (error) {
    // It is read aloud when it changes.
    const { message } = /** @type {Error} */ (error);
    if (problem.textContent !== message) fill(problem, message);
  }
  frame();
}

function frame() {
  const { nodes = [], quorum, leader } = status ?? {};
  const isStale = quorum && quorum.live < quorum.needed;
  const last = seen.get('');
  const age = last ? `up to ${Math.ceil((Date.now() - last) / 1000)} s old` : 'of an unknown age';
  const stale = isStale && h('b', { class: 'bad' }, `Stale: this data is ${age}.`);
  fill(where, `You are on ${me.node}. `, status && `Leader: ${leader ?? 'none'}. `, stale);
  const found = [];
  if (!me.isConnected) found.push('Connecting to a node.');
  if (isStale) found.push('There is no quorum. Changes are delayed until it returns.');
  for (const { name, state } of nodes) {
    if (!state) found.push(`${name} is unreachable.`);
    else if (ALARMING.includes(state)) found.push(`${name} is ${state}.`);
  }
  if (new Set(nodes.map((node) => node.state_hash).filter(Boolean)).size > 1) found.push('The state hashes of the members differ.');
  if (alarms.textContent !== found.join(' ')) fill(alarms, found.join(' '));
}

async function show() {
  const { page: name } = route();
  if (!me.session) return;
  if (!PAGES.includes(name)) {
    location.replace(address(PAGES[0]));
    return;
  }
  if (name !== shown) {
    /** @type {(error: Error) => Record<string, MakePage>} */
    const failed = (error) => ({ [name]: () => ({ element: article('Not loaded', error.message) }) });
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
    if (status) page.status?.(status);
  }
  page?.update?.(route().parameters);
}

async function open() {
  // A session without credentials would be audited as a refusal. If this node has ended, the others are tried.
  const hasCredentials = await fetch('/console/credentials', { signal: AbortSignal.timeout(STATUS_MS) })
    .then((answer) => answer.json()).catch(() => true);
  if (hasCredentials === false) {
    logIn({ code: UNKNOWN[0] });
    return;
  }
  // A logout closes the session before its answer has deleted the cookie.
  await loggingOut?.catch(() => {});
  // The console starts over when its session ends, since the cookie may be gone or belong to somebody else by then.
  session = await connect(urls, { renewSession: false }).catch(async (error) => {
    // A cookie that is no longer valid would be audited as a refusal at every visit.
    if (UNKNOWN.includes(error.code)) await fetch('/v1/logout', { method: 'POST' }).catch(() => {});
    throw error;
  });
  const info = await context.read('session_info').catch((error) => {
    session.close();
    // Without its code: nobody has to log in for that.
    throw new Error(error.message);
  });
  if (!info.principal) {
    session.close();
    logIn({ code: UNKNOWN[0] });
    return;
  }
  session.addEventListener('closed', () => {
    [me, shown] = [{}, undefined];
    page?.close?.();
    begin();
  });
  session.addEventListener('disconnected', () => {
    me.isConnected = false;
    frame();
  });
  session.addEventListener('reconnected', ({ node }) => {
    Object.assign(me, { node, isConnected: true });
    look();
  });
  me = { ...info, isConnected: true };
  fill(user, me.principal, button('Log out', logOut, problem));
  context.samples ??= samples(context.read, () => {
    page?.samples?.();
    if (status) page?.status?.(status);
  });
  await look();
  await show();
  const answer = await fetch('/v1/nodes').catch(() => {});
  if (answer?.ok) urls = ['/', ...(await answer.json()).map((/** @type {{ web: string }} */ node) => node.web)];
  // They have to be here when the node that serves them ends.
  for (const name of PAGES) await load(name).catch(() => {});
}

/** Opens a session as soon as there is a node. Without a valid cookie somebody has to log in. */
function begin() {
  open().catch((error) => {
    if (error.code) return logIn(error);
    fill(problem, error.message);
    return setTimeout(begin, STATUS_MS);
  });
}

/** @param {{ code: number, message?: string }} reason */
function logIn(reason) {
  for (const place of [where, user, alarms, problem]) fill(place);
  document.title = 'Quorate';
  const [name, wrong] = [h('input', { autocomplete: 'username' }), problemText()];
  const password = h('input', { type: 'password', autocomplete: 'current-password' });
  const submit = async () => {
    const answer = await fetch('/v1/login', { method: 'POST', body: JSON.stringify({ principal: name.value, password: password.value }) });
    if (!answer.ok) throw new Error((await answer.json()).detail);
    await open();
  };
  fill(main, h('h1', 'Log in'), bar((event) => attempt(/** @type {Element} */ (event.submitter), submit, wrong),
    field('Principal', name), field('Password or token', password), h('button', 'Log in')),
  h('p', { class: 'quiet' }, 'With a token from your identity provider, leave the principal empty.'), wrong);
  if (!UNKNOWN.includes(reason.code)) fill(wrong, reason.message);
  name.focus();
}

async function logOut() {
  const ending = session;
  loggingOut = fetch('/v1/logout', { method: 'POST' });
  await loggingOut;
  await ending?.close();
}

document.body.append(
  h('header', h('b', 'Quorate'), where, user),
  h('div', { class: 'alarms' }, alarms, problem), h('nav', { class: 'menu', 'aria-label': 'Pages' }, links), main);
addEventListener('hashchange', show);
setInterval(look, STATUS_MS);
begin();
