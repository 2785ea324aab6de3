// A session as the protocol has it: opened, moved from node to node, and ended. See `docs/reference/protocol.md`, §8.

import { RAW_VALUES } from '../binary.mjs';
import { ENDED, QuorateError, TRANSIENT, closed } from '../errors.mjs';
import { Handlers } from '../services/handlers.mjs';
import { sleep, within } from '../time.mjs';
import { Subscriptions } from '../topics/subscriptions.mjs';
import { Commands } from './commands.mjs';
import { Liveness } from './liveness.mjs';
import { Login } from './login.mjs';
import { Reads } from './reads.mjs';
import { Search } from './search.mjs';

const CLOSE_MS = 2_000;
/** The least time between two sessions, in case each ends at once. */
const REOPEN_MS = 1_000;
const CLOCK_MARGIN_MS = 5_000;
/** The session or its credentials have expired. After any other end, a new session would overrule somebody's decision. */
const RENEWABLE = [...ENDED, 225];

/** Features of a hello: the client answers calls, skips unknown values, and reads idle heartbeats, pieces and raw values. */
const FEATURES = 8 + 32 + 64 + 512 + RAW_VALUES;
const JSON_TEXT = 2048;
const TEXT_DELTAS = 256;

export class Channel {
  /** @type {string | undefined} */
  id;
  /** The local time of the hello that has opened the session. */
  opened = 0;
  /** @type {Own.Connection | undefined} */
  link;
  /** @type {{ error?: QuorateError } | undefined} */
  over;
  #end = () => {};
  /** @type {Promise<void>} */
  ended = new Promise((resolve) => (this.#end = resolve));
  #isClosing = false;
  #options;
  login = new Login({});
  /** The session with `id` has ended, and its successor is not open yet. */
  isRenewing = false;
  /** Why the last session has ended. @type {QuorateError | undefined} */
  #loss;
  /** The session has a new token, and the cluster has not confirmed that the user is the same. */
  holdsCalls = false;
  /** How long the cluster keeps the session without a connection. */
  reconnectMs = 0;
  /** After a delta without a base, one connection does without deltas, so that the fault cannot repeat. */
  #wantsDeltas = true;
  /** @type {string | undefined} */
  #cluster;
  /** Of the newest welcome, and the one that was sent for it. @type {string[]} */
  #secrets = [];
  #liveness = new Liveness(this);
  #deliveries;

  /** @param {string[]} urls @param {Own.Options} options @param {Own.Notify} notify receives the session's events */
  constructor(urls, options, notify) {
    this.#options = options;
    this.jsonText = Boolean(options.jsonText);
    this.search = new Search(this, urls, options);
    this.subscriptions = new Subscriptions(this, notify);
    this.#deliveries = this.subscriptions.deliveries;
    this.commands = new Commands(this, this.#deliveries, options);
    this.reads = new Reads(this, options.timeout);
    this.handlers = new Handlers(this);
  }

  /** @param {Wire.Credentials | undefined} credentials @param {number} timeout */
  async open(credentials, timeout) {
    this.login = new Login(this.#options, credentials);
    await within(timeout, Promise.race([this.search.run(), this.ended]));
    if (!this.id) {
      const reasons = this.search.failures.map(({ message }) => message).join('; ');
      const cause = this.search.failures.find(({ code }) => code > 0);
      this.#finish(Object.assign(new QuorateError(0, `no session in time: ${reasons}`, 'Unreachable'), cause && { cause }));
    }
    if (this.over) throw this.over.error;
  }

  get isOpen() {
    return !this.over && !this.#isClosing;
  }

  get hasSession() {
    return Boolean(this.id) && !this.isRenewing;
  }

  get mayRenew() {
    return this.#options.renewSession && this.isOpen && this.login.isRepeatable;
  }

  checkOpen() {
    if (!this.isOpen) throw this.over?.error ?? closed();
  }

  /** The connection, unless a hello to another node is unanswered. */
  get serving() {
    return this.link?.take && this.link;
  }

  /** @param {boolean} holds */
  holdCalls(holds) {
    this.holdsCalls = holds;
    this.reads.flush();
    this.commands.flush();
  }

  get needsNode() {
    return !this.over && (!this.link || this.link.isSilent || this.link.isSuspended);
  }

  async close() {
    this.#isClosing = true;
    await within(CLOSE_MS, Promise.allSettled(this.commands.unfinished.map(({ answer }) => answer)));
    if (this.link) {
      this.link.send('{"goodbye":true}');
      await within(CLOSE_MS, this.ended);
    }
    this.#finish();
  }

  /** @param {Wire.Line} line @param {Own.Connection} link */
  #take(line, link) {
    if (line.p !== undefined || line.item || line.bulk_end) {
      this.subscriptions.take(/** @type {Wire.Event} */ (line), link);
    } else if (line.ok || line.n !== undefined) {
      this.commands.take(line);
    } else if (line.r !== undefined) {
      const answer = /** @type {Wire.ReadAnswer} */ (line);
      this.#deliveries.answered(undefined, answer.reply.index);
      if (answer.r === 0) this.#liveness.confirmedAt = link.pings.shift()?.time ?? 0;
      this.reads.take(answer);
    } else if (line.call !== undefined) {
      this.handlers.take(/** @type {Wire.Call} */ (line), link);
    } else if (line.beat) {
      link.idleMs = line.next_ms;
    } else if (line.throttled) {
      this.commands.throttle(line.throttled);
    } else if (line.suspended) {
      const { code, retry_ms: wait } = line.suspended;
      const suspect = () => {
        link.isSuspended = true;
        this.search.run();
      };
      clearTimeout(link.suspicion);
      link.suspicion = setTimeout(suspect, code === 505 ? 0 : wait);
      // With 505, the node goes on serving the session until it has moved.
      if (link.isPaused || code === 505) return;
      link.isPaused = true;
      this.subscriptions.emit({ type: 'disconnected' });
    } else if (line.resumed) {
      clearTimeout(link.suspicion);
      link.isSuspended = false;
      if (link.isPaused) this.subscriptions.emit({ type: 'reconnected', node: link.node });
      link.isPaused = false;
      this.commands.continue();
    } else if (line.close) {
      this.lose(link);
    }
  }

  /** A delta has arrived without its base. @param {Own.Connection} link */
  loseDeltas(link) {
    this.#wantsDeltas = false;
    this.lose(link);
  }

  /** @param {Own.Connection} link @param {Partial<Wire.Refusal>} close */
  lose(link, { code, text } = link.reason ?? {}) {
    if (link !== this.link) return;
    this.link = undefined;
    link.close();
    // A quarantined node may have sent wrong data.
    if (code === 507) this.#deliveries.isResetting = true;
    const isFinal = code && !TRANSIENT.includes(code);
    if (isFinal && RENEWABLE.includes(code) && this.mayRenew) {
      this.#renew(new QuorateError(code, text), true);
    } else if (isFinal || code === 0 || (this.#isClosing && this.commands.unfinished.length === 0)) {
      this.#finish(isFinal ? new QuorateError(code, text) : undefined);
    } else {
      this.subscriptions.emit({ type: 'disconnected' });
      this.search.run();
    }
  }

  /** Gives the session up, and looks for a node that opens another. @param {QuorateError} error */
  #renew(error, wasConnected = Boolean(this.link)) {
    const { link } = this;
    this.link = undefined;
    link?.close();
    this.isRenewing = true;
    this.#loss = error;
    this.login.expire();
    this.commands.restart(error);
    this.reads.abandon(error);
    if (wasConnected) this.subscriptions.emit({ type: 'disconnected' });
    this.subscriptions.emit({ type: 'sessionLost', error });
    this.search.run();
  }

  /** Ends the session without waiting for answers. @param {QuorateError} error */
  abort(error) {
    this.link?.send('{"goodbye":true}');
    this.#finish(error);
  }

  /** @param {QuorateError} [error] */
  #finish(error) {
    if (this.over) return;
    this.over = { error };
    this.#liveness.stop();
    this.link?.close();
    this.link = undefined;
    this.commands.end(error ?? closed());
    this.reads.end(error ?? closed());
    this.subscriptions.emit({ type: 'closed', error });
    this.#end();
  }

  /** @param {Own.Connection} connection */
  async greet(connection) {
    if (this.isRenewing && Date.now() - this.opened < REOPEN_MS) await sleep(REOPEN_MS);
    if (this.login.isStale && !this.hasSession && this.needsNode) {
      await this.login.refresh().catch((error) => {
        connection.close();
        if (this.isRenewing && this.isOpen) this.subscriptions.emit({ type: 'renewalFailed', error });
        throw error;
      });
    }
    if (!this.needsNode) return connection.close();
    const before = this.link;
    // What the hello says has to be true until the welcome.
    if (before) before.take = before.heard = undefined;
    const resume = this.hasSession ? { session: this.id, secret: this.#secrets[0], ...this.#deliveries.resume() } : undefined;
    const sentAt = Date.now();
    if (!resume) this.opened = sentAt;
    connection.send(JSON.stringify({ hello: this.#hello(resume) }));
    const line = await connection.first();
    if (line?.welcome) this.#liveness.confirmedAt = sentAt;
    const needsCheck = line?.welcome && !resume && this.mayRenew;
    const isUsable = needsCheck ? await this.#hasSameUser(connection) : !resume || this.hasSession;
    if (line?.welcome && isUsable && !this.over) return this.#adopt(connection, line.welcome, resume);
    if (line?.welcome) connection.send('{"goodbye":true}');
    connection.close();
    if (before && before === this.link) this.#serve(before);
    /** @type {Partial<Wire.Rejection>} */
    const { code = 0, text = 'no answer in time', nodes = [], ...origin } = line?.refused ?? {};
    this.search.learn(nodes);
    /** @type {Own.Failure} */
    const refusal = Object.assign(new QuorateError(code, text), origin);
    // Only a node of its own lineage knows that a session has ended.
    const isOwn = origin.cluster === this.#cluster && origin.lineage === this.#deliveries.lineage;
    refusal.isFinal = resume ? this.hasSession && isOwn && ENDED.includes(code) : this.login.refused(code, this.isRenewing);
    // Sessions that are not replicated end early with their node, and no error code says so.
    const wasClosed = code === 201 && !this.#mayHaveExpired && !text.includes('sessions are not replicated');
    if (refusal.isFinal && wasClosed) this.#finish(refusal);
    else if (refusal.isFinal) this.refuse(refusal);
    throw refusal;
  }

  /** Nodes forget why a session has ended. One that is gone well before its time was closed on purpose. */
  get #mayHaveExpired() {
    const now = Date.now();
    return now - this.#liveness.confirmedAt >= 0.75 * this.reconnectMs || now - this.opened >= this.login.lifetimeMs - CLOCK_MARGIN_MS;
  }

  /** Calls that wait for a new session must not be made in another user's name. @param {Own.Connection} connection */
  async #hasSameUser(connection) {
    const info = await connection.identify();
    const mismatch = info && this.login.confirm(info);
    if (mismatch) this.#finish(mismatch);
    return Boolean(info) && !mismatch;
  }

  /** @param {Own.Resume} [resume] */
  #hello(resume) {
    const { properties = {}, reconnectTimeout, silenceTimeout, heartbeat } = this.#options;
    const features = FEATURES + (this.#wantsDeltas ? TEXT_DELTAS : 0) + (this.jsonText ? JSON_TEXT : 0);
    const wishes = { features, properties, reconnect_timeout_ms: reconnectTimeout, silence_ms: silenceTimeout, beat_ms: heartbeat };
    return { version: 1, client: 'js/0.1', ...wishes, ...(resume ? { resume } : { credentials: this.login.credentials }) };
  }

  /** @param {QuorateError} refusal */
  refuse(refusal) {
    if (refusal.code === 206 && this.#secrets.length > 1) this.#secrets.shift();
    else if (this.hasSession && this.mayRenew) this.#renew(refusal);
    // A fixed token that has expired cannot open another session, and its expiry is what the program must hear of.
    else this.#finish(refusal.code === 408 && this.#loss?.code === 225 ? this.#loss : refusal);
  }

  /** @param {Own.Connection} connection @param {Wire.Welcome} welcome @param {Own.Resume} [resume] */
  #adopt(connection, welcome, resume) {
    const before = this.link;
    const previous = this.isRenewing && this.id;
    this.isRenewing = false;
    this.#wantsDeltas = true;
    this.reconnectMs = welcome.limits.reconnect_timeout_ms;
    this.link = connection;
    before?.close();
    this.search.found(connection.url);
    connection.limits = welcome.limits;
    connection.node = welcome.node;
    connection.hasRawValues = Boolean((welcome.features ?? 0) & RAW_VALUES);
    this.search.learn(welcome.nodes);
    [this.id, this.#cluster] = [welcome.session, welcome.cluster];
    this.#secrets = resume ? [welcome.secret, resume.secret] : [welcome.secret];
    const first = this.commands.first();
    if (welcome.last_request < first - 1) {
      const error = new QuorateError(0, 'the cluster has lost acknowledged commands', 'AnswersLost');
      if (!this.mayRenew) return this.#finish(error);
      connection.send('{"goodbye":true}');
      return this.#renew(error, Boolean(before));
    }
    this.#deliveries.welcome(welcome, resume);
    for (const part of [this.subscriptions, this.commands, this.reads]) part.rewind();
    this.#liveness.start();
    if (resume || previous) this.subscriptions.emit({ type: 'reconnected', node: welcome.node });
    if (previous) {
      this.subscriptions.emit({ type: 'sessionRenewed', previous });
      this.subscriptions.restore(this.commands.selections);
    }
    const { continuous } = welcome.verdict;
    if (continuous) this.subscriptions.emit({ type: 'continuous', position: continuous.position });
    this.#serve(connection);
    return this.commands.continue();
  }

  /** @param {Own.Connection} connection */
  #serve(connection) {
    connection.ended = (close) => this.lose(connection, close);
    connection.heard = () => this.#liveness.notice(connection);
    if (connection.lines.length > 0) connection.heard();
    connection.take = (line) => this.#take(line, connection);
    this.subscriptions.proceed();
    connection.pump();
    if (connection.isClosed) this.lose(connection);
    this.reads.flush();
    this.commands.flush();
    // The node may wait for it.
    this.subscriptions.sendSeen();
  }
}
