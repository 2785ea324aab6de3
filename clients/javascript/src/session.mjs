// What programs call.

import { Connection } from './connection/connection.mjs';
import { nodeWebSocket } from './connection/node_socket.mjs';
import { ENDED, QuorateError, TRANSIENT, closed, throwLater } from './errors.mjs';
import { later, lower } from './positions.mjs';
import { sleep, within } from './time.mjs';
import { Deliveries } from './topics/deliveries.mjs';
import { matcher } from './topics/selectors.mjs';
import { checked, decode, encode, lineOf, typeOf } from './values.mjs';

/** Then the next address is tried in parallel. */
const STAGGER_MS = 300;
const PAUSE_MS_MIN = 50;
const PAUSE_MS_MAX = 1_000;
const CONNECT_MS = 15_000;
const READ_MS = 10_000;
const CLOSE_MS = 2_000;
const ADDRESSES_MAX = 64;

/** Silence is counted in steps: a page may sleep. */
const TICK_MS = 250;
/** Before a ping, if an answer is due; and for the answer. */
const AWAITED_TICKS = 2;
const PATIENCE_TICKS_MIN = 4;
const PATIENCE_TICKS_MAX = 60;

const SEEN_MS = 100;
const SEEN_BYTES = 256 * 1024;
const ACKED_STEP = 64;

const KNOWN_PATHS_MAX = 10_000;

/** A feature of a hello: the client skips unknown values. */
const LATER_VALUES = 32;

/** @param {Own.Entry} entry */
const isSelection = ({ text }) => /^\{"(select|listen|unlisten)"/.test(text);

export class Session extends EventTarget {
  #options;
  /** @type {string[]} */
  #urls = [];
  /** @type {string | undefined} */
  #id;
  /** @type {string | undefined} */
  #cluster;
  /** Of the newest welcome, and the one that was sent for it. @type {string[]} */
  #secrets = [];
  /** @type {Connection | undefined} */
  #link;
  /** @type {string | undefined} */
  #url;
  #isSearching = false;
  #found = () => {};
  /** One hello at a time: each takes the session away from the connection before. */
  #turn = Promise.resolve();
  /** @type {Own.Failure[]} */
  #failures = [];
  /** @type {Timer} */
  #ticks;
  #patience = PATIENCE_TICKS_MIN;

  #deliveries = new Deliveries((event, topic) => this.#emit(event, topic));
  /** @type {Set<Own.Loop>} */
  #loops = new Set();
  /** @type {Map<Own.Handler, Own.Selects>} */
  #handlers = new Map();
  /** Up to here the node knows the events to be handled; and bytes of events since. @type {Position | undefined} */
  #seen;
  #unseen = 0;
  /** @type {Timer} */
  #seenTimer;

  /** Unanswered ones; the next new number, and the next one to send. @type {Map<number, Own.Entry>} */
  #commands = new Map();
  #next = 1;
  #cursor = 1;
  #acked = 0;
  /** @type {Timer} */
  #pause;
  /**
   * Refused ones that are sent again, or continued; and later ones, which wait until those are answered.
   * @type {Own.Entry[]}
   */
  #again = [];
  /** @type {Own.Entry[]} */
  #held = [];
  #isHeld = false;
  /** Paths that were set, each with its topic's specification as JSON, or empty. @type {Map<string, string>} */
  #known = new Map();
  /** Whether topics may be added; undefined until the first addition is answered. @type {boolean | undefined} */
  #mayAdd;
  /** @type {Map<number, Own.Read>} */
  #reads = new Map();
  #number = 0;

  #isClosing = false;
  /** @type {{ error?: QuorateError } | undefined} */
  #over;
  #end = () => {};
  /** @type {Promise<void>} */
  #ended = new Promise((resolve) => (this.#end = resolve));

  /** @param {string[]} urls @param {Own.Options} options */
  constructor(urls, options) {
    super();
    this.#learn(urls.map((url) => ({ address: new URL(url, globalThis.location?.href).href })));
    this.#options = options;
  }

  /** @param {string[]} urls @param {Own.Options} options */
  static async open(urls, options) {
    const session = new Session(urls, options);
    await within(options.connectTimeout ?? CONNECT_MS, Promise.race([session.#search(), session.#ended]));
    if (!session.#id) {
      const reasons = session.#failures.map(({ message }) => message).join('; ');
      session.#finish(new QuorateError(0, `no session in time: ${reasons}`, 'Unreachable'));
    }
    if (session.#over) throw session.#over.error;
    return session;
  }

  /** @param {string} selector */
  async select(selector, { scope = '', select = true } = {}) {
    await this.command({ select: { scope, selector, select } });
  }

  /** @type {Api.Session['deselect']} */
  deselect(selector, options) {
    return this.select(selector, { ...options, select: false });
  }

  /** @type {Api.Session['events']} */
  events() {
    /** @type {Own.Loop} */
    const loop = { events: [], left: 0, wake() {} };
    for (const topic of this.#deliveries.topics.values()) {
      this.#queue(loop, topic.introduction);
      if (topic.newest) this.#queue(loop, { ...topic.newest, initial: true });
    }
    this.#loops.add(loop);
    const events = this.#deliver(loop);
    // Only what has begun notices its end.
    events.next();
    return /** @type {AsyncGenerator<Api.Event, void, void>} */ (events);
  }

  /** @param {Own.Loop} loop */
  async *#deliver(loop) {
    try {
      yield;
      while (loop.left > 0 || !this.#over) {
        for (const [event, position] of loop.events.splice(0)) {
          loop.taken = position;
          loop.left -= 1;
          this.#report();
          yield event;
        }
        if (loop.left === 0 && !this.#over) await new Promise((resolve) => (loop.wake = resolve));
      }
    } finally {
      this.#loops.delete(loop);
      this.#report();
    }
  }

  /** @param {Own.Loop} loop @param {Api.Event} event */
  #queue(loop, event) {
    loop.events.push([event, this.#deliveries.newest]);
    loop.left += 1;
    loop.wake();
  }

  /** @type {Api.Session['on']} */
  on(selector, receive, failed = throwLater) {
    const selects = matcher(selector);
    /** @type {Own.Handler} */
    const handler = (event) => {
      try {
        receive(event.path, event.value, event);
      } catch (error) {
        throwLater(error);
      }
    };
    this.#handlers.set(handler, selects);
    // The node does not send these values again. Later, as a handler of the same topic may be the caller.
    queueMicrotask(() => {
      for (const { path, newest, handlers } of this.#deliveries.topics.values()) {
        if (!this.#handlers.has(handler) || handlers.has(handler) || !selects(path)) continue;
        handlers.add(handler);
        if (newest) handler({ ...newest, initial: true });
      }
    });
    const scope = `on-${(this.#number += 1)}`;
    this.select(selector, { scope }).catch((error) => this.#over || failed(error));
    return () => {
      if (!this.#handlers.delete(handler)) return;
      this.#deliveries.forget(handler);
      this.deselect('?.*//', { scope }).catch(() => {});
    };
  }

  /** @type {Api.Session['set']} */
  async set(path, value, options = {}) {
    const { type = typeOf(value), ifVersion, ifMissing, properties = {}, create = ifVersion === undefined } = options;
    const constraint = [];
    if (ifVersion !== undefined) constraint.push({ version: { version: ifVersion } });
    if (ifMissing) constraint.push('no_topic');
    const specification = { type, properties };
    const plain = { set_topic: { value: encode(type, value), path, constraint } };
    const complete = { set_topic: { ...plain.set_topic, specification } };
    const adds = create && !ifMissing;
    const wanted = JSON.stringify(specification);
    /** @param {string} found */
    const note = (found) => this.#known.has(path) && this.#known.set(path, found);
    // One command adds a removed topic again; a topic with other properties refuses it.
    const fits = adds && this.#known.get(path) === wanted;
    /** @param {number} code */
    const instead = (code) => {
      if (!fits) return adds && code === 301 && complete;
      if (code !== 302 && code !== 401) return false;
      note('');
      return plain;
    };
    const entry = this.#prepare(ifMissing || fits ? complete : plain, { instead });
    entry.isFirst = adds && !this.#known.has(path);
    let adding;
    if (entry.isFirst && this.#mayAdd !== false) {
      // Later commands wait for the first addition: a node slows down a session after many refusals.
      const next = this.#mayAdd === undefined ? () => undefined : undefined;
      const ahead = this.#prepare({ add_topic: { path, specification } }, { next, isAhead: true });
      adding = ahead.answer.catch(() => {});
      adding.then((added) => added && note(wanted));
      this.#enqueue(ahead);
    }
    if (entry.isFirst) {
      if (this.#known.size >= KNOWN_PATHS_MAX) this.#known.clear();
      this.#known.set(path, '');
    }
    this.#enqueue(entry);
    const { index, unchanged, reply } = await entry.answer;
    const created = [await adding, { reply }].some((answer) => answer?.reply?.topic?.created);
    if (created) note(wanted);
    return { version: unchanged ? undefined : index, created };
  }

  /** @type {Api.Session['add']} */
  async add(path, { type = 'json', properties = {} } = {}) {
    const { reply } = await this.command({ add_topic: { path, specification: { type, properties } } });
    return reply?.topic.created ?? false;
  }

  /** @type {Api.Session['remove']} */
  async remove(selector) {
    let removed = 0;
    /** @param {Wire.Reply} [reply] */
    const next = (reply) => {
      removed += reply?.removed?.count ?? 0;
      return reply?.removed?.next && { remove_topics: { selector, from: reply.removed.next } };
    };
    const entry = this.#prepare({ remove_topics: { selector } }, { next });
    this.#enqueue(entry);
    await entry.answer;
    return removed;
  }

  /** @type {Api.Session['fetch']} */
  async fetch(selector, { values = true, limit = Infinity, after } = {}) {
    /** @type {Wire.Rows['rows']} */
    const topics = [];
    for (let from = after; ; from = topics.at(-1)?.path) {
      /** @type {Wire.Rows} */
      const { rows, more } = await this.read({
        fetch: {
          selector,
          from: from === undefined ? undefined : { path: from, inclusive: false },
          values: values ? 0 : undefined,
          limit: limit === Infinity ? undefined : { first: limit - topics.length },
        },
      });
      for (const row of rows) topics.push({ ...row, value: decode(row.type, row.value) });
      if (!more || rows.length === 0 || topics.length >= limit) return topics;
    }
  }

  /** @type {Api.Session['history']} */
  async history(path, { from, newestFirst = false, limit = Infinity } = {}) {
    const found = [];
    /** @type {object | undefined} */
    let start = typeof from === 'string' ? { command: from } : undefined;
    if (!start && from !== undefined && from !== null) start = { wall_time: Number(from) };
    for (;;) {
      // JSON has no infinity, but null.
      /** @type {Wire.History} */
      const page = await this.read({
        history: { path, from: start, newest_first: newestFirst, limit: limit - found.length },
      });
      for (const { index: version, wall_time_ms: time, value, headers } of page.values) {
        found.push({ version, time: new Date(time), value: decode(page.type, value), ...(headers && { headers }) });
      }
      if (!page.next || found.length >= limit) return found;
      start = { command: page.next };
    }
  }

  /** @type {Api.Session['read']} */
  async read(query, { level, timeout = READ_MS } = {}) {
    if (this.#over || this.#isClosing) throw this.#over?.error ?? closed();
    const number = (this.#number += 1);
    const text = checked(JSON.stringify({ r: number, read: { level, deadline_ms: timeout, query } }));
    const reading = new Promise((resolve, reject) => {
      this.#reads.set(number, { text, isRequest: Object(query).request, resolve, reject });
    });
    this.#flush();
    const answer = await within(timeout, reading).finally(() => {
      this.#reads.delete(number);
      this.#flush();
    });
    if (!answer) throw new QuorateError(506);
    return typeof answer === 'string' ? answer : Object.values(answer)[0];
  }

  /** @type {Api.Session['command']} */
  async command(command) {
    const entry = this.#prepare(/** @type {Wire.Command} */ (command));
    this.#enqueue(entry);
    return entry.answer;
  }

  /**
   * `next(reply)` gives the command that continues this one, if any; `instead(code)` the one to send if this is refused.
   * Both come before commands that the program gives later. `isAhead`: an update works without it if the topic exists.
   * @param {Wire.Command} command @param {Own.Sequels} sequels
   */
  #prepare(command, { next, instead, isAhead } = {}) {
    if (this.#over || this.#isClosing) throw this.#over?.error ?? closed();
    if (command.remove_topics) this.#known.clear();
    const entry = /** @type {Own.Entry} */ ({ text: lineOf(command), next, instead, isAhead });
    entry.answer = new Promise((resolve, reject) => Object.assign(entry, { resolve, reject }));
    return entry;
  }

  get #unfinished() {
    return [...this.#commands.values(), ...this.#again, ...this.#held];
  }

  async close() {
    this.#isClosing = true;
    await within(CLOSE_MS, Promise.allSettled(this.#unfinished.map(({ answer }) => answer)));
    if (this.#link) {
      this.#link.send('{"goodbye":true}');
      await within(CLOSE_MS, this.#ended);
    }
    this.#finish();
  }

  /** @param {Own.Entry} entry */
  #enqueue(entry) {
    if (this.#isHeld) {
      this.#held.push(entry);
      return;
    }
    // Only its answer says whether it is complete.
    this.#isHeld = Boolean(entry.next || (entry.isFirst && this.#mayAdd === false));
    const number = this.#next;
    this.#next += 1;
    this.#commands.set(number, entry);
    if (isSelection(entry)) this.#deliveries.changing(number);
    this.#flush();
  }

  /** The lowest unanswered number, or the next one. */
  #first() {
    return this.#commands.keys().next().value ?? this.#next;
  }

  #flush() {
    const link = this.#link;
    if (!link?.take) return;
    let [requests, reads] = [0, 0];
    for (const read of this.#reads.values()) {
      if ((read.isRequest ? (requests += 1) : (reads += 1)) > link.limits.reads_max || read.isSent) continue;
      link.send(read.text);
      link.isAwaited = read.isSent = true;
    }
    const first = this.#first();
    if (first - this.#acked > ACKED_STEP) {
      this.#acked = first;
      link.send(`{"acked_below":${first}}`);
    }
    while (!this.#pause && this.#cursor < this.#next && this.#cursor - first < link.limits.in_flight_max) {
      const { text } = /** @type {Own.Entry} */ (this.#commands.get(this.#cursor));
      link.send(`{"n":${this.#cursor},"command":${text}}`);
      this.#cursor += 1;
      link.isAwaited = true;
    }
  }

  /**
   * This one is sent again, or has another part: in its order among the others, and before those that are held.
   * @param {Own.Entry} entry @param {object | false | ''} [command]
   */
  #repeat(entry, command) {
    try {
      if (command) entry.text = lineOf(command);
    } catch (error) {
      entry.reject(error);
      return;
    }
    this.#again.push(entry);
    this.#isHeld = true;
  }

  /** A change was carried out. Earlier ones that were refused fail: sent again, they would come after it. */
  #overtake() {
    this.#again = this.#again.filter((entry) => {
      if (!entry.refused || isSelection(entry)) return true;
      entry.reject(new QuorateError(entry.refused.code, entry.refused.text));
      return false;
    });
  }

  #release() {
    if (!this.#isHeld || this.#commands.size > 0) return;
    this.#isHeld = false;
    for (const entry of [...this.#again.splice(0), ...this.#held.splice(0)]) {
      if (entry.isAhead && this.#mayAdd === false) entry.resolve();
      else this.#enqueue(entry);
    }
  }

  #continue() {
    clearTimeout(this.#pause);
    this.#pause = undefined;
    this.#flush();
  }

  /** @param {Wire.Line} line @param {Connection} link */
  #take(line, link) {
    if (link.pinged !== undefined) {
      this.#patience = Math.min(Math.max(4 * (link.silence - link.pinged), PATIENCE_TICKS_MIN), PATIENCE_TICKS_MAX);
      link.pinged = undefined;
    }
    link.silence = 0;
    link.isAwaited = link.isSilent = false;
    if (line.p !== undefined || line.item || line.bulk_end) {
      this.#unseen += link.bytes;
      link.bytes = 0;
      this.#deliveries.take(/** @type {Wire.Event} */ (line));
      this.#report();
    } else if (line.ok) {
      const [first, count, index] = line.ok;
      for (let step = 0; step < count; step += 1) this.#answer({ n: first + step, index: later(index, step) });
      this.#flush();
    } else if (line.n !== undefined) {
      this.#answer(/** @type {Wire.Answer} */ (line));
      this.#flush();
    } else if (line.r !== undefined) {
      this.#answerRead(/** @type {Wire.ReadAnswer} */ (line));
    } else if (line.throttled) {
      // This command and all later ones were not accepted.
      this.#cursor = Math.min(this.#cursor, Math.max(line.throttled.first, this.#first()));
      clearTimeout(this.#pause);
      this.#pause = setTimeout(() => this.#continue(), line.throttled.retry_ms);
    } else if (line.suspended) {
      const { code, retry_ms: wait } = line.suspended;
      const suspect = () => {
        link.isSuspended = true;
        this.#search();
      };
      clearTimeout(link.suspicion);
      link.suspicion = setTimeout(suspect, code === 505 ? 0 : wait);
    } else if (line.resumed) {
      clearTimeout(link.suspicion);
      link.isSuspended = false;
      this.#continue();
    } else if (line.close) {
      this.#lost(link);
    }
  }

  /** @param {Wire.Answer} answer */
  #answer({ n: number, index, unchanged = false, reply, refused = reply?.refused }) {
    const entry = this.#commands.get(number);
    if (!entry) return;
    this.#commands.delete(number);
    if (entry.isAhead) this.#mayAdd = this.#mayAdd !== false && refused?.code !== 401;
    this.#deliveries.answered(number, refused ? undefined : index);
    entry.refused = refused;
    if (!refused && !isSelection(entry)) this.#overtake();
    const follows = refused ? entry.instead?.(refused.code) : entry.next?.(reply);
    // 203: the roles have changed, and the command is void under this number.
    if (follows || refused?.code === 203) this.#repeat(entry, follows);
    else if (refused) entry.reject(new QuorateError(refused.code, refused.text));
    else entry.resolve({ index, unchanged, reply });
    // What is sent instead is refused for good.
    if (refused && follows) entry.instead = undefined;
    this.#release();
  }

  /** @param {Wire.ReadAnswer} answer */
  #answerRead({ r: number, reply: { index, answer } }) {
    this.#deliveries.answered(undefined, index);
    const { refused } = answer;
    const read = this.#reads.get(number);
    if (!read) return;
    if (refused?.retry_ms && !read.isRequest) {
      setTimeout(() => {
        read.isSent = false;
        this.#flush();
      }, refused.retry_ms);
    } else if (refused) {
      read.reject(new QuorateError(refused.code, refused.text));
    } else {
      read.resolve(answer);
    }
  }

  /** @type {Own.Emit} */
  #emit(event, topic) {
    for (const loop of this.#loops) this.#queue(loop, event);
    if (!topic) {
      const { type, ...facts } = event;
      this.dispatchEvent(Object.assign(new Event(type), facts));
    } else if (event.type === 'subscribed') {
      for (const [handler, selects] of this.#handlers) if (selects(event.path)) topic.handlers.add(handler);
    } else {
      for (const handler of topic.handlers) handler(/** @type {Api.TopicEvent} */ (event));
    }
  }

  #report() {
    if (this.#unseen >= SEEN_BYTES) this.#sendSeen();
    else this.#seenTimer ??= setTimeout(() => this.#sendSeen(), SEEN_MS);
  }

  /** The node waits for this after many bytes, and so for a loop that is not read. */
  #sendSeen() {
    clearTimeout(this.#seenTimer);
    this.#seenTimer = undefined;
    const behind = [...this.#loops].filter((loop) => loop.left > 0);
    const seen = behind.reduce((position, loop) => lower(position, loop.taken), this.#deliveries.newest);
    // Many events may have one position.
    if (!this.#link?.take || !seen || (seen === this.#seen && !this.#unseen)) return;
    [this.#seen, this.#unseen] = [seen, 0];
    this.#link.send(`{"seen":"${seen}"}`);
  }

  #tick() {
    const link = this.#link;
    if (!link?.take) return;
    link.silence += 1;
    if (link.pinged === undefined) {
      const beat = (1.25 * link.limits.beat_ms) / TICK_MS;
      if (link.silence < (link.isAwaited ? AWAITED_TICKS : beat)) return;
      link.pinged = link.silence;
      link.send('{"r":0,"read":{"level":"stale","query":"ping"}}');
    } else if (link.silence - link.pinged >= 3 * this.#patience) {
      this.#lost(link);
    } else if (link.silence - link.pinged >= this.#patience && !link.isSilent) {
      link.isSilent = true;
      // The network may only be slow.
      this.#patience = Math.min(2 * this.#patience, PATIENCE_TICKS_MAX);
      this.#search();
    }
  }

  /** @param {Connection} link @param {Partial<Wire.Refusal>} close */
  #lost(link, { code, text } = link.reason ?? {}) {
    if (link !== this.#link) return;
    this.#link = undefined;
    link.close();
    // A quarantined node may have sent wrong data.
    if (code === 507) this.#deliveries.isResetting = true;
    const isFinal = code && !TRANSIENT.includes(code);
    if (isFinal || code === 0 || (this.#isClosing && this.#unfinished.length === 0)) {
      this.#finish(isFinal ? new QuorateError(code, text) : undefined);
    } else {
      this.#emit({ type: 'disconnected' });
      this.#search();
    }
  }

  /** @param {QuorateError} [error] */
  #finish(error) {
    if (this.#over) return;
    this.#over = { error };
    clearInterval(this.#ticks);
    clearTimeout(this.#pause);
    this.#link?.close();
    this.#link = undefined;
    for (const { reject } of [...this.#unfinished, ...this.#reads.values()]) reject(error ?? closed());
    this.#emit({ type: 'closed', error });
    this.#end();
  }

  get #needsNode() {
    return !this.#over && (!this.#link || this.#link.isSilent || this.#link.isSuspended);
  }

  async #search() {
    if (this.#isSearching) return;
    this.#isSearching = true;
    for (let pause = PAUSE_MS_MIN; this.#needsNode; pause = Math.min(2 * pause, PAUSE_MS_MAX)) {
      const failures = (this.#failures = await this.#round());
      const refusal = failures.find((failure) => failure.code === 206) ?? failures[0];
      if (this.#id && refusal && failures.every(({ code, isFinal }) => ENDED.includes(code) && !isFinal)) {
        // Nodes of other lineages may not know the session, but all agree.
        this.#refuse(refusal);
      }
      const least = Math.min(failures[0]?.retry_ms ?? 0, PAUSE_MS_MAX);
      if (this.#needsNode) await sleep(Math.max(least, (pause * (1 + Math.random())) / 2));
    }
    this.#isSearching = false;
  }

  /** Tries each address once; gives the failures if no node serves the session. @returns {Promise<Own.Failure[]>} */
  async #round() {
    const others = this.#urls.filter((url) => url !== this.#url);
    // When a node ends, all others get a part of its sessions.
    if (this.#id) others.sort(() => Math.random() - 0.5);
    // A ticket is valid on one node only.
    else if (this.#options.ticket) others.splice(1);
    if (this.#url && !this.#link) others.push(this.#url);
    const attempts = [];
    for (const url of others) {
      const connection = new Connection(url, this.#options.WebSocket, () => this.#needsNode);
      const greet = () => this.#greet(connection);
      const attempt = new Promise((resolve, reject) => {
        // The round does not wait for an overdue connection, which may still open during a later round.
        connection.overdue = reject;
        connection.opened.then(() => (this.#turn = this.#turn.then(greet, greet))).then(resolve, reject);
      });
      attempts.push(attempt);
      await Promise.race([sleep(STAGGER_MS), attempt.catch(() => {})]);
      if (!this.#needsNode) return [];
    }
    const found = new Promise((resolve) => (this.#found = () => resolve([])));
    return Promise.race([found, Promise.any(attempts).then(() => [], ({ errors }) => errors)]);
  }

  /** @param {Connection} connection */
  async #greet(connection) {
    if (!this.#needsNode) return connection.close();
    const before = this.#link;
    // What the hello says has to be true until the welcome.
    if (before) before.take = undefined;
    const resume = this.#id ? { session: this.#id, secret: this.#secrets[0], ...this.#deliveries.resume() } : undefined;
    connection.send(JSON.stringify({ hello: this.#hello(resume) }));
    const line = await connection.first();
    if (line?.welcome && !this.#over) return this.#adopt(connection, line.welcome, resume);
    if (line?.welcome) connection.send('{"goodbye":true}');
    connection.close();
    if (before && before === this.#link) this.#serve(before);
    /** @type {Partial<Wire.Rejection>} */
    const { code = 0, text = 'no answer in time', nodes = [], ...origin } = line?.refused ?? {};
    this.#learn(nodes);
    /** @type {Own.Failure} */
    const refusal = Object.assign(new QuorateError(code, text), origin);
    // Only a node of its own lineage knows that a session has ended.
    const isOwn = origin.cluster === this.#cluster && origin.lineage === this.#deliveries.lineage;
    refusal.isFinal = this.#id ? isOwn && ENDED.includes(code) : code !== 0 && !TRANSIENT.includes(code);
    if (refusal.isFinal) this.#refuse(refusal);
    throw refusal;
  }

  /** @param {Own.Resume} [resume] */
  #hello(resume) {
    const { principal, password, token, ticket, properties = {}, reconnectTimeout, heartbeat } = this.#options;
    /** @type {object | undefined} */
    let credentials = principal === undefined ? undefined : { password: { principal, password } };
    if (token) credentials = { token };
    if (ticket) credentials = { ticket };
    const wishes = { features: LATER_VALUES, properties, reconnect_timeout_ms: reconnectTimeout, beat_ms: heartbeat };
    return { version: 1, client: 'js/0.1', ...wishes, ...(resume ? { resume } : { credentials }) };
  }

  /** @param {QuorateError} refusal */
  #refuse(refusal) {
    if (refusal.code === 206 && this.#secrets.length > 1) this.#secrets.shift();
    else this.#finish(refusal);
  }

  /** @param {{ address: string }[]} nodes */
  #learn(nodes) {
    // Credentials go over connections without encryption only if the application has given such an address.
    /** @param {string} url */
    const isPlain = (url) => /^(http|ws):/.test(url);
    const mayBePlain = !this.#urls.length || this.#urls.some(isPlain);
    for (const { address } of nodes) {
      const url = address.replace(/\/?$/, '/');
      if (isPlain(url) && !mayBePlain) continue;
      if (!this.#urls.includes(url) && this.#urls.length < ADDRESSES_MAX) this.#urls.push(url);
    }
  }

  /** @param {Connection} connection @param {Wire.Welcome} welcome @param {Own.Resume} [resume] */
  #adopt(connection, welcome, resume) {
    const before = this.#link;
    [this.#link, this.#url] = [connection, connection.url];
    before?.close();
    this.#found();
    connection.limits = welcome.limits;
    this.#learn(welcome.nodes);
    [this.#id, this.#cluster] = [welcome.session, welcome.cluster];
    this.#secrets = resume ? [welcome.secret, resume.secret] : [welcome.secret];
    const first = this.#first();
    if (welcome.last_request < first - 1) {
      return this.#finish(new QuorateError(0, 'the cluster has lost acknowledged commands', 'AnswersLost'));
    }
    this.#deliveries.welcome(welcome, resume);
    [this.#cursor, this.#acked, this.#seen] = [first, 0, undefined];
    for (const read of this.#reads.values()) {
      // Another client may have received it.
      if (read.isRequest && read.isSent) read.reject(new QuorateError(603));
      else read.isSent = false;
    }
    this.#ticks ??= setInterval(() => this.#tick(), TICK_MS);
    if (resume) this.#emit({ type: 'reconnected', node: welcome.node });
    if (welcome.verdict.continuous) this.#emit({ type: 'continuous', position: welcome.verdict.continuous.position });
    this.#serve(connection);
    return this.#continue();
  }

  /** @param {Connection} connection */
  #serve(connection) {
    connection.ended = (close) => this.#lost(connection, close);
    connection.take = (line) => this.#take(line, connection);
    connection.pump();
    if (connection.isClosed) this.#lost(connection);
    this.#flush();
    // The node may wait for it.
    this.#sendSeen();
  }
}

/** @type {Api.Connect} */
export async function connect(urls = '/', options = {}) {
  const WebSocket = options.WebSocket ?? globalThis.WebSocket ?? (await nodeWebSocket());
  return Session.open([urls].flat(), /** @type {Own.Options} */ ({ ...options, WebSocket }));
}
