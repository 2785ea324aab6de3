// What programs call. `../quorate.d.ts` describes each method.

import { base64Answer } from './binary.mjs';
import { Channel } from './connection/channel.mjs';
import { Renewal, credentialsOf } from './connection/credentials.mjs';
import { Login } from './connection/login.mjs';
import { nodeWebSocket } from './connection/node_socket.mjs';
import { QuorateError, about } from './errors.mjs';
import { vetted } from './options.mjs';
import { Authenticator } from './services/authentication.mjs';
import { SessionControl, infoOf, listSessions, watchSessions } from './services/control.mjs';
import { Locks } from './services/locks.mjs';
import { takeJobs, workQueue } from './services/queues.mjs';
import { sendRequest, sendRequests } from './services/requests.mjs';
import { QueueWorkers } from './services/worker.mjs';
import { fetchTopics, readHistory } from './topics/queries.mjs';
import { withoutWildcards } from './topics/selectors.mjs';
import { readSeries } from './topics/series.mjs';
import { SeriesWatch } from './topics/series_watch.mjs';
import { SELECTION_REMEDIES } from './topics/subscriptions.mjs';
import { Writer } from './topics/writer.mjs';

const CALL_MS = 30_000;

/** What a program must not miss. It is logged unless the program listens for it. @param {Api.Event} event */
function warningOf(event) {
  if (event.type === 'lockLost') return `the lock ${event.lock.name} was lost`;
  if (event.type === 'sessionRenewed') return `the session ${event.previous} has ended, and a new one continues its subscriptions and handlers`;
  if (event.type === 'registrationLost') return `the new session was refused ${JSON.stringify(event.command)}: ${event.error.message}`;
  return event.type === 'closed' && event.error && `the session has ended: ${event.error.message}`;
}

export class Session extends EventTarget {
  #channel;
  #control = new SessionControl();
  #writer;
  #locks;
  #workers = new QueueWorkers();
  /** @type {Renewal | undefined} */
  #renewal;
  /** Resolves when the last call of `reauthenticate` is over. */
  #changed = Promise.resolve();
  /** The types of events for which the program has added a listener. @type {Set<string>} */
  #listened = new Set();

  /** @param {string[]} urls @param {Own.Options} options */
  constructor(urls, options) {
    super();
    this.#channel = new Channel(urls, options, (event, isRead) => this.#notify(event, isRead));
    this.#writer = new Writer(this.#channel);
    this.#locks = new Locks(this.#channel);
    this.#channel.ended.then(() => this.#renewal?.stop());
  }

  /** @type {Own.Notify} */
  #notify(event, isRead) {
    const { type, ...facts } = event;
    if ((type === 'disconnected' || type === 'reconnected') && !this.#channel.link?.isPaused) this.#locks.lose('connection');
    if (type === 'sessionRenewed') this.#keepRenewing();
    if (type === 'sessionLost') {
      this.#renewal?.stop();
      this.#locks.lose('session');
    }
    // Without an identifier, `connect` throws the error.
    const warning = !isRead && !this.#listened.has(type) && this.#channel.id && warningOf(event);
    if (warning) console.warn(`quorate: ${warning}`);
    this.dispatchEvent(Object.assign(new Event(type), facts));
  }

  /** @param {string} type @param {any} listener @param {boolean | AddEventListenerOptions} [options] */
  addEventListener(type, listener, options) {
    this.#listened.add(type);
    super.addEventListener(type, listener, options);
  }

  /** @param {string[]} urls @param {Own.Options} options @returns {Promise<Session>} */
  static async open(urls, options, mayRepeat = typeof options.token === 'function') {
    const timeout = options.connectTimeout ?? CALL_MS;
    const session = new Session(urls, options);
    const credentials = await credentialsOf(options, timeout);
    try {
      await session.#channel.open(credentials, timeout);
    } catch (error) {
      // The token may have expired while no node was reachable.
      if (mayRepeat && /** @type {Api.Error} */ (error).code === 408) return Session.open(urls, options, false);
      throw error;
    }
    session.#keepRenewing();
    return session;
  }

  #keepRenewing() {
    const { source: { token: source }, credentials } = this.#channel.login;
    this.#renewal?.stop();
    const token = credentials?.token;
    this.#renewal = token && typeof source === 'function' ? new Renewal(this.#channel, source, token) : undefined;
  }

  get id() {
    return /** @type {string} */ (this.#channel.id);
  }

  /** @param {string} selector @param {{ scope?: string, select?: boolean, timeout?: number }} options */
  async select(selector, options = {}) {
    const { scope = '', select = true, timeout } = vetted('select', options);
    const command = { select: { scope, selector: withoutWildcards(selector), select } };
    await about(selector, this.command(command, { timeout }), SELECTION_REMEDIES);
  }

  /** @type {Api.Session['deselect']} */
  deselect(selector, options) {
    return this.select(selector, { ...options, select: false });
  }

  /** @type {Api.Session['events']} */
  events() {
    return /** @type {Own.Result<'events'>} */ (this.#channel.subscriptions.loop(false));
  }

  /** @type {Api.Session['batches']} */
  batches() {
    return /** @type {Own.Result<'batches'>} */ (this.#channel.subscriptions.loop(true));
  }

  /** @type {Api.Session['on']} */
  on(selector, receive, failed, loaded) {
    return this.#channel.subscriptions.on(selector, receive, failed, loaded);
  }

  /** @type {Api.Session['whenConsistent']} */
  whenConsistent(callback) {
    this.#channel.subscriptions.whenConsistent(callback);
  }

  /** @type {Api.Session['set']} */
  async set(path, value, options) {
    return this.#writer.set(path, value, vetted('set', options));
  }

  /** @type {Api.Session['patch']} */
  async patch(path, operations, options) {
    return this.#writer.patch(path, operations, vetted('patch', options));
  }

  /** @type {Api.Session['publish']} */
  async publish(path, value, options) {
    return this.#writer.publish(path, value, vetted('publish', options));
  }

  /** @type {Api.Session['append']} */
  async append(path, value, options) {
    return this.#writer.append(path, value, vetted('append', options));
  }

  /** @type {Api.Session['edit']} */
  async edit(path, id, value, options) {
    return this.#writer.edit(path, id, value, vetted('edit', options));
  }

  /** @type {Api.Session['series']} */
  async series(path, options) {
    return about(path, readSeries(this.#channel.reads, path, vetted('series', options)));
  }

  /** @type {Api.Session['watchSeries']} */
  watchSeries(path, receive, options) {
    return new SeriesWatch(this.#channel, path, receive, vetted('watchSeries', options));
  }

  /** @type {Api.Session['transact']} */
  async transact(steps, options) {
    return this.#writer.transact(steps, vetted('transact', options));
  }

  /** @type {Api.Session['add']} */
  async add(path, options) {
    return this.#writer.add(path, vetted('add', options));
  }

  /** @type {Api.Session['remove']} */
  async remove(selector, options) {
    return this.#writer.remove(selector, vetted('remove', options));
  }

  /** @type {Api.Session['setWill']} */
  async setWill(path, value, options) {
    return this.#writer.setWill(path, value, vetted('setWill', options));
  }

  /** @type {Api.Session['clearWill']} */
  async clearWill(options) {
    await this.#writer.command({ set_will: {} }, vetted('clearWill', options));
  }

  /** @type {Api.Session['get']} */
  async get(path, options) {
    if (typeof path !== 'string') throw new TypeError(`a path must be a string, not ${typeof path}`);
    return (await about(path, fetchTopics(this.#channel.reads, `>${path}`, vetted('get', options))))[0];
  }

  /** @type {Api.Session['fetch']} */
  async fetch(selector, options) {
    return fetchTopics(this.#channel.reads, selector, vetted('fetch', options));
  }

  /** @type {Api.Session['history']} */
  async history(path, options) {
    return about(path, readHistory(this.#channel.reads, path, vetted('history', options)));
  }

  /** @type {Api.Session['request']} */
  async request(path, value, options) {
    return about(path, sendRequest(this.#channel.reads, path, value, vetted('request', options)));
  }

  /** @type {Api.Session['requestAll']} */
  async requestAll(filter, path, value, options) {
    return sendRequests(this.#channel.reads, filter, path, value, vetted('requestAll', options));
  }

  /** @type {Api.Session['handleRequests']} */
  async handleRequests(path, receive, options) {
    return this.#channel.handlers.add('requests', path, { ...vetted('handleRequests', options), receive });
  }

  /** @type {Api.Session['handleSessionRequests']} */
  async handleSessionRequests(path, receive, options) {
    return this.#channel.handlers.add('session', path, { ...vetted('handleSessionRequests', options), receive });
  }

  /** @type {Api.Session['handleMissingTopics']} */
  async handleMissingTopics(path, receive, options) {
    return this.#channel.handlers.add('missing_topics', path, { ...vetted('handleMissingTopics', options), receive });
  }

  /** @type {Api.Session['handleAuthentication']} */
  async handleAuthentication(name, decide, failed) {
    return new Authenticator(this.#channel, this.#locks, name, decide, failed).start();
  }

  /** @type {Api.Session['takeJobs']} */
  async takeJobs(queue, options) {
    return takeJobs(this.#channel, queue, vetted('takeJobs', options));
  }

  /** @type {Api.Session['work']} */
  async work(queue, handler, options) {
    return workQueue(this.#channel, this.#workers, queue, handler, vetted('work', options));
  }

  /** @type {Api.Session['lock']} */
  async lock(name, options) {
    return this.#locks.lock(name, vetted('lock', options));
  }

  /** @type {Api.Session['tryLock']} */
  async tryLock(name, options) {
    return this.#locks.tryLock(name, vetted('tryLock', options));
  }

  /** @type {Api.Session['exclusiveWriter']} */
  async exclusiveWriter(branch, options) {
    // A standby need not wait for the end of the session.
    const { scope = 'connection', signal } = vetted('lock', options) ?? {};
    return this.#locks.lock(`writer:${branch.replace(/^\//, '')}`, { scope, signal });
  }

  /** @type {Api.Session['info']} */
  async info() {
    return infoOf(await this.read('session_info'));
  }

  /** @type {Api.Session['sessionInfo']} */
  async sessionInfo(id) {
    if (!/^[\da-f]+$/i.test(id)) throw new TypeError(`"${id}" is not a session identifier`);
    // The session may have opened on another node a moment ago.
    return (await listSessions(this.#channel.reads, `$SessionId is "${id}"`, 'linearizable')).sessions[0];
  }

  /** @type {Api.Session['reauthenticate']} */
  reauthenticate(given) {
    const change = this.#changed.then(() => this.#changeCredentials(vetted('reauthenticate', given)));
    this.#changed = change.catch(() => {});
    return change;
  }

  /** @param {Api.Options} given */
  async #changeCredentials(given) {
    if (given?.ticket) throw new QuorateError(103, 'a ticket only opens a session: connect again, or reauthenticate with a token');
    const credentials = await credentialsOf(given, this.#channel.reads.timeout);
    // A renewal of the previous token would undo the change.
    await this.#renewal?.stop();
    try {
      await this.read({ reauthenticate: credentials ?? 'anonymous' });
    } catch (error) {
      this.#renewal?.stop();
      this.#renewal = this.#renewal?.restarted();
      throw error;
    }
    const login = (this.#channel.login = new Login(given, credentials));
    this.#keepRenewing();
    if (this.#channel.mayRenew) login.confirm(await this.info());
  }

  /** @type {Api.Session['sessions']} */
  async sessions(filter = 'all') {
    return (await listSessions(this.#channel.reads, filter)).sessions;
  }

  /** @type {Api.Session['watchSessions']} */
  watchSessions(filter, options) {
    return watchSessions(this.#channel, filter, vetted('watchSessions', options));
  }

  /** @type {Api.Session['closeSessions']} */
  closeSessions(sessions) {
    return this.#control.apply(this.#channel, sessions, 'close');
  }

  /** @type {Api.Session['changeSessions']} */
  async changeSessions(sessions, options) {
    const { set, remove, addRoles, removeRoles } = vetted('changeSessions', options);
    const texts = Object.entries(set ?? {}).map(([key, value]) => [key, Array.isArray(value) ? JSON.stringify(value) : value]);
    const change = { set: set && Object.fromEntries(texts), remove, add_roles: addRoles, remove_roles: removeRoles };
    return this.#control.apply(this.#channel, sessions, { change });
  }

  /** @type {Api.Session['selectFor']} */
  async selectFor(sessions, selector, options = {}) {
    const { scope = '' } = vetted('selectFor', options);
    return this.#control.apply(this.#channel, sessions, { select: { scope, selector: withoutWildcards(selector), select: true } });
  }

  /** @type {Api.Session['deselectFor']} */
  async deselectFor(sessions, selector, options = {}) {
    const { scope } = vetted('selectFor', options);
    return this.#control.apply(this.#channel, sessions, { select: { scope, selector: withoutWildcards(selector), select: false } });
  }

  /** @type {Api.Session['read']} */
  async read(query, options) {
    return base64Answer(await this.#channel.reads.read(query, vetted('read', options)));
  }

  /** @type {Api.Session['command']} */
  async command(command, options) {
    return base64Answer(await this.#writer.command(/** @type {Wire.Command} */ (command), vetted('command', options)));
  }

  /** @type {Api.Session['close']} */
  close() {
    return this.#workers.close(this.#channel);
  }
}

/** @type {Api.Connect} */
export async function connect(urls = '/', options = {}) {
  const { timeout = CALL_MS, renewSession = true } = vetted('connect', options);
  const WebSocket = options.WebSocket ?? globalThis.WebSocket ?? (await nodeWebSocket());
  // The program's own class may take a route that `fetch` does not know.
  const mayProbe = !options.WebSocket;
  return Session.open([urls].flat(), /** @type {Own.Options} */ ({ ...options, timeout, renewSession, WebSocket, mayProbe }));
}
