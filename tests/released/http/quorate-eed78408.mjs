/**
 * Client for Quorate over WebSocket, for browsers and Node 20: see `docs/javascript.md`, and `quorate.d.ts` for types.
 * It follows `docs/internals/protocol.md`, §5 to §8. The types of its comments are in `tests/web/types/`.
 */

/** Time for a connection, and for the answer to a hello. */
const ATTEMPT_MS = 5_000;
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
const MESSAGE_BYTES_MAX = 2_000_000;
const KNOWN_PATHS_MAX = 10_000;

/** From this request number on, `initial` ends changes by others. */
const BY_OTHERS = 2n ** 62n;

/** A feature of a hello: the client skips unknown values. */
const LATER_VALUES = 32;

/** 202, 223: another connection serves the session. */
const TRANSIENT = [106, 202, 216, 220, 223, 502, 503, 504, 505, 506, 507, 508, 509, 599];
/** The session is over, if a node of its own lineage says so. */
const ENDED = [201, 206, 222];

/** @type {Record<number, string>} */
const NAMES = {
  201: 'NoSuchSession', 221: 'ClosedByController', 222: 'Expired', 225: 'CredentialsExpired', 301: 'NoSuchTopic',
  302: 'ExistsMismatch', 303: 'InvalidPath', 305: 'IncompatibleValue', 306: 'UnsatisfiedConstraint',
  308: 'ValueTooLarge', 309: 'InvalidSelector', 313: 'ExclusiveWriter', 401: 'PermissionDenied',
  402: 'BadCredentials', 403: 'AnonymousRefused', 506: 'Deadline', 603: 'RequestLost',
};

/** `code` is a number of `docs/errors.md`, or 0 if no node has sent it. */
export class QuorateError extends Error {
  /** @param {number} code @param {string} [text] */
  constructor(code, text, name = NAMES[code] ?? 'QuorateError') {
    super(text || `${name} (${code})`);
    this.name = name;
    this.code = code;
  }
}

const closed = () => new QuorateError(0, 'the session is closed', 'Closed');
/** @param {number} ms */
const sleep = (ms) => new Promise((resolve) => setTimeout(resolve, ms));

/** @param {unknown} error */
const throwLater = (error) =>
  queueMicrotask(() => {
    throw error;
  });

/** @type {<T>(ms: number, promise: Promise<T>) => Promise<T | undefined>} */
function within(ms, promise) {
  /** @type {Timer} */
  let timer;
  const limit = new Promise((resolve) => (timer = setTimeout(resolve, ms)));
  return Promise.race([promise, limit]).finally(() => clearTimeout(timer));
}

/** The order of positions such as "78.3" and "78.3.2"; none is the lowest. */
const rank = (position = '') => position.split('.').map((part) => part.padStart(15, '0')).join();
/** @type {<T extends Position | undefined>(left: T, right: T) => T} */
const lower = (left, right) => (rank(left) < rank(right) ? left : right);
/** @type {typeof lower} */
const higher = (left, right) => (rank(left) < rank(right) ? right : left);
/** @param {Position} position */
const indexOf = (position) => position.split('.', 2).join('.');

/** An entry has at most 65,536 commands. @param {Position} index @param {number} steps */
function later(index, steps) {
  const [entry, offset] = index.split('.').map(Number);
  const sum = offset + steps;
  return `${entry + (sum >> 16)}.${sum % 65_536}`;
}

/** A node would end the session for a longer message. @param {string} text */
function checked(text) {
  if (text.length > MESSAGE_BYTES_MAX / 3 && new Blob([text]).size > MESSAGE_BYTES_MAX) throw new QuorateError(308);
  return text;
}

/** JSON.stringify drops the sign of zero, which `encode` has made a text. @param {object} command */
const lineOf = (command) =>
  checked(JSON.stringify(command).replace(/^(\{"set_topic":\{"value":\{"double":)"-0"/, '$1-0.0'));

/** @param {Own.Entry} entry */
const isSelection = ({ text }) => /^\{"(select|listen|unlisten)"/.test(text);

/** @param {Api.TopicType} type @param {unknown} value */
function encode(type, value) {
  if (value === undefined || value === null) return { [type]: null };
  if (type === 'binary') {
    const view = /** @type {ArrayBuffer & Partial<DataView>} */ (value);
    const bytes = new Uint8Array(view.buffer ?? view, view.byteOffset ?? 0, view.byteLength);
    let text = '';
    for (const byte of bytes) text += String.fromCharCode(byte);
    return { binary: btoa(text) };
  }
  if (type === 'int64') return { int64: Number.isSafeInteger(Number(value)) ? Number(value) : String(value) };
  if (type === 'double' && Object.is(value, -0)) return { double: '-0' };
  if (type === 'double' && !Number.isFinite(value)) return { double: String(value) };
  return { [type]: value };
}

/** @param {unknown} value */
function typeOf(value) {
  if (value instanceof ArrayBuffer || ArrayBuffer.isView(value)) return 'binary';
  return typeof value === 'bigint' ? 'int64' : 'json';
}

/** @param {Api.TopicType} type @param {unknown} value */
function decode(type, value) {
  if (typeof value !== 'string') return value;
  if (type === 'int64') return BigInt(value);
  if (type === 'double') return Number(value);
  if (type === 'binary') return Uint8Array.from(atob(value), (letter) => letter.charCodeAt(0));
  return value;
}

/** @type {(selector: string) => Own.Selects} */
function matcher(selector) {
  if (selector.startsWith('#')) {
    // Of a run of slashes the last four separate.
    const members = selector.split(/\/{4}(?!\/)/).map((member) => matcher(member.replace(/^#+/, '')));
    return (path) => members.some((selects) => selects(path));
  }
  // Nothing, one or two slashes at the end: the matching path, what is below, or both.
  const [, kind, text, { length: reach }] = /** @type {string[]} */ (/^([?*]?)(.*?)(\/{0,2})$/s.exec(selector));
  if (kind === '*') {
    const whole = expression(text, ['', '/.+', '(/.+)?'][reach]);
    return (path) => whole.test(path);
  }
  if (kind === '?') {
    const parts = text.split('/').map((part) => expression(part, ''));
    return (path) => {
      const names = path.split('/');
      const depth = names.length - parts.length;
      return [depth === 0, depth > 0, depth >= 0][reach] && parts.every((part, at) => part.test(names[at]));
    };
  }
  const own = selector.replace(/^>?\/?|\/$/g, '');
  return (path) => path === own;
}

/** @param {string} text @param {string} end */
function expression(text, end) {
  const quoted = text.replace(/\\Q(.*?)(?:\\E|$)/gs, (_, plain) => plain.replace(/[\\^$.*+?()[\]{}|]/g, '\\$&'));
  // JavaScript allows a backslash before fewer characters.
  const escaped = quoted.replace(/\\([^\w^$\\.*+?()[\]{}|/])/g, (_, letter) => (letter === '-' ? '\\x2d' : letter));
  try {
    return new RegExp(`^(?:${escaped})${end}$`, 'su');
  } catch (error) {
    throw new QuorateError(309, /** @type {Error} */ (error).message);
  }
}

/** Which topics the session is subscribed to, and which events have arrived. */
class Deliveries {
  /** @type {string | undefined} */
  lineage;
  /** @type {Position | undefined} */
  newest;
  /** @type {Map<string, Own.Topic>} */
  topics = new Map();
  /** Every event up to here has arrived. @type {Position | undefined} */
  #complete;
  /** Where the first event stream began. @type {Position | undefined} */
  #first;
  /** @type {Position | undefined} */
  #answered;
  /** Unfinished changes of selections, by request number. 0: a reset. @type {Map<number, Own.Change>} */
  #changes = new Map();
  /** Until everything has arrived anew, there is no position to continue from. */
  isResetting = false;
  #byOthers = 0;
  /** Unsubscribed for slowness, of which only this node knows. @type {Set<string>} */
  #tooSlow = new Set();
  /** Topics before a reset. @type {Map<string, Own.Topic>} */
  #before = new Map();
  /** Requests whose initial values are arriving: several may have them in common. @type {(number | bigint)[]} */
  #announced = [];
  #hasEvents = false;
  #emit;

  /** @param {Own.Emit} emit */
  constructor(emit) {
    this.#emit = emit;
  }

  /** For a hello; true until the next line is taken. */
  resume() {
    const changes = [...this.#changes.values()];
    const held = changes.reduce((position, { begun = this.#first }) => lower(position, begun), this.#complete);
    const isKnown = !this.isResetting && this.#tooSlow.size === 0;
    return {
      lineage: this.lineage,
      position: isKnown ? held : undefined,
      initial_missing: changes.length > 0,
      seen: higher(this.#answered, this.newest && indexOf(this.newest)),
      selected_by_others: this.#byOthers || undefined,
    };
  }

  /** @param {Wire.Welcome} welcome @param {Own.Resume} [resume] */
  welcome({ lineage, last_request: last, verdict: { reset } }, resume) {
    if (lineage !== this.lineage) {
      // Indexes of another lineage may never be reached in this one.
      [this.lineage, this.#answered, this.newest] = [lineage, undefined, reset?.position];
    }
    this.#announced = [];
    for (const [request, change] of this.#changes) {
      change.isCovered = Boolean(resume?.initial_missing || reset) && request <= last;
    }
    if (reset) this.isResetting = true;
  }

  /** @param {number} request */
  changing(request) {
    this.#changes.set(request, { begun: this.#complete });
  }

  /** Without an index the command was refused. @param {number | undefined} request @param {Position} [index] */
  answered(request, index) {
    this.#answered = higher(this.#answered, index);
    if (request === undefined) return;
    const change = this.#changes.get(request);
    if (!change) return;
    change.index = index;
    if (!index || change.isDelivered) this.#changes.delete(request);
  }

  /** @param {Wire.Event} line */
  take(line) {
    const position = line.p;
    if (line.item) {
      this.#introduce(line.item, this.#now, line);
    } else if (line.bulk_end) {
      for (const request of this.#announced.splice(0)) this.#delivered(request);
    } else if (line.events) {
      this.#announced = [];
      if (!this.#complete) [this.lineage, this.newest, this.#complete] = [line.events.lineage, position, position];
      this.#first ??= position;
    } else if (line.initial) {
      this.#advance(position, true);
      const { request, bulk } = line.initial;
      if (bulk || this.#announced.length > 0) this.#announced.push(request);
      else this.#delivered(request);
    } else if (line.reset) {
      this.#reset(position, line.reset);
    } else if (line.unsub || /selected$/.test(line.note?.change ?? '') || rank(position) >= rank(this.newest)) {
      // A node repeats the first two if it cannot know that they have arrived.
      this.#advance(position, line.last || line.progress);
      this.#happened(position, line);
    }
  }

  /** Initial values come after an event with a position. */
  get #now() {
    return /** @type {Position} */ (this.newest);
  }

  /** @param {Position} position @param {boolean} [isWhole] */
  #advance(position, isWhole) {
    this.#hasEvents = true;
    this.newest = higher(this.newest, position);
    if (isWhole) this.#complete = higher(this.#complete, position);
  }

  /** @param {Position} position @param {Wire.Event} line */
  #happened(position, { sub, unsub, note, lagged, ...line }) {
    if (sub) {
      this.#introduce(sub, position);
    } else if (unsub) {
      const topic = this.topics.get(unsub.t);
      this.topics.delete(unsub.t);
      this.#tooSlow.delete(unsub.t);
      if (!topic) return;
      if (unsub.reason === 'back_pressure') this.#tooSlow.add(unsub.t);
      this.#emit({ type: 'unsubscribed', path: topic.path, position, reason: unsub.reason }, topic);
    } else if (note) {
      this.#emit({ ...note, type: 'notified', topicType: note.type, position });
    } else if (lagged) {
      this.#emit({ type: 'lagged', position, skipped: lagged.skipped });
    } else if (line.t !== undefined) {
      const topic = this.topics.get(line.t);
      // Of an unknown topic the initial values follow, or it has been removed since.
      if (topic && rank(position) > rank(topic.until)) this.#value(topic, position, line, false);
    }
  }

  /** @param {Wire.Topic} topic @param {Position} position @param {Wire.Event} [item] */
  #introduce({ t: id, path, type: topicType, properties = {} }, position, item) {
    // Initial values may be ahead of the events.
    if (this.topics.has(id)) return;
    /** @type {Own.Topic['introduction']} */
    const introduction = { type: 'subscribed', path, position, topicType, properties };
    /** @type {Own.Topic} */
    const topic = { path, introduction, handlers: new Set() };
    this.topics.set(id, topic);
    this.#tooSlow.delete(id);
    this.#emit(introduction, topic);
    if (item?.v === undefined) return;
    this.#value(topic, item.version, item, true);
    // One command can set a topic more than once; an initial value is the last one.
    topic.until = `${item.version}.${2 ** 32 - 1}`;
  }

  /** @param {Own.Topic} topic @param {Position} position @param {Wire.Value} line @param {boolean} initial */
  #value(topic, position, { v, h: headers, transient = false }, initial) {
    const { path, topicType, properties } = topic.introduction;
    const [value, version] = [decode(topicType, v), indexOf(position)];
    /** @type {Own.Topic['newest']} */
    const event = { type: 'value', path, value, version, position, initial, transient, headers };
    topic.until = position;
    if (!transient && properties.DONT_RETAIN_VALUE !== 'true') topic.newest = event;
    this.#emit(event, topic);
  }

  /** @param {Position} position @param {Wire.Reset} reset */
  #reset(position, { reason, lineage }) {
    // Without events before, nothing becomes invalid.
    const isNews = reason !== 'asked' || this.#hasEvents;
    for (const topic of this.topics.values()) this.#before.set(topic.path, topic);
    this.topics.clear();
    this.#tooSlow.clear();
    [this.lineage, this.newest, this.#complete, this.#first] = [lineage, position, position, position];
    this.isResetting = this.#hasEvents = true;
    for (const change of this.#changes.values()) {
      change.isCovered ||= change.index !== undefined && rank(change.index) <= rank(position);
      change.begun = undefined;
    }
    this.#changes.set(0, { index: position, isQuiet: !isNews });
    if (isNews) this.#emit({ type: 'reset', position, reason });
  }

  /** The initial values of this change have arrived, or (0) of everything. @param {number | bigint} request */
  #delivered(request) {
    if (request >= BY_OTHERS) this.#byOthers = Number(BigInt(request) - BY_OTHERS);
    if (request === 0 || !this.#changes.has(0)) this.isResetting = false;
    let isAwaited = false;
    for (const [number, change] of this.#changes) {
      if ((change.isCovered ? 0 : number) !== request) continue;
      change.isDelivered = true;
      isAwaited ||= !change.isQuiet;
      if (change.index) this.#changes.delete(number);
    }
    if (!this.isResetting) this.#compare();
    if (isAwaited) this.#emit({ type: 'initial', position: this.#now });
  }

  /** Informs handlers of topics, or their values, that were there before a reset only. */
  #compare() {
    for (const { path, newest } of this.topics.values()) {
      if (newest || !this.#before.get(path)?.newest) this.#before.delete(path);
    }
    for (const { path, handlers } of this.#before.values()) {
      for (const handler of handlers) handler({ type: 'unsubscribed', path, position: this.#now, reason: 'reset' });
    }
    this.#before.clear();
  }

  /** @param {Own.Handler} handler */
  forget(handler) {
    for (const topics of [this.topics, this.#before]) {
      for (const topic of topics.values()) topic.handlers.delete(handler);
    }
  }
}

/** @type {(text: string) => Wire.Line} */
function parse(text) {
  const line = JSON.parse(text);
  if (line.initial?.request > Number.MAX_SAFE_INTEGER) {
    // A number does not keep all digits.
    line.initial.request = BigInt(/** @type {string[]} */ (/"request":"?(\d+)/.exec(text))[1]);
  }
  return line;
}

/** A connection to one node. Its lines wait while nobody takes them. */
class Connection {
  /** @type {((line: Wire.Line) => void) | undefined} */
  take;
  /** @type {((close?: Wire.Refusal) => void) | undefined} */
  ended;
  /** @type {Wire.Line[]} */
  lines = [];
  bytes = 0;
  silence = 0;
  isAwaited = false;
  isSilent = false;
  isSuspended = false;
  /** @type {number | undefined} */
  pinged;
  /** @type {Timer} */
  suspicion;
  /** Those of the welcome; nothing is sent before it. @type {Wire.Limits} */
  limits = { in_flight_max: 0, reads_max: 0, beat_ms: 0 };
  /** @type {Own.Socket | undefined} */
  #socket;

  /** @param {string} url @param {Own.SocketClass} Socket */
  constructor(url, Socket) {
    this.url = url;
    /** @type {Promise<void>} */
    this.opened = new Promise((resolve, reject) => {
      const end = (reason = 'no connection') => {
        clearTimeout(timer);
        this.close();
        reject(new QuorateError(0, `${url}: ${reason}`, 'Unreachable'));
        this.ended?.();
      };
      const timer = setTimeout(end, ATTEMPT_MS, 'no answer in time');
      this.#socket = new Socket(`${url.replace(/^http/, 'ws')}v1/ws`, ['quorate.json.1']);
      this.#socket.onopen = () => {
        clearTimeout(timer);
        resolve();
      };
      this.#socket.onerror = ({ message }) => end(message);
      this.#socket.onclose = () => end();
      this.#socket.onmessage = ({ data }) => this.#receive(data);
    });
  }

  /** @param {string} data */
  #receive(data) {
    this.bytes += data.length;
    try {
      for (const text of data.split('\n')) if (text) this.lines.push(parse(text));
      this.reason = this.lines.at(-1)?.close;
      this.pump();
    } catch (error) {
      this.close();
      this.ended?.({ code: 103, text: /** @type {Error} */ (error).message });
    }
  }

  pump() {
    const lines = this.lines;
    let count = 0;
    try {
      while (this.take && count < lines.length) {
        count += 1;
        this.take(lines[count - 1]);
      }
    } finally {
      lines.splice(0, count);
    }
  }

  /** @returns {Promise<Wire.Line | undefined>} */
  first() {
    return new Promise((resolve) => {
      /** @param {Wire.Line} [line] */
      const take = (line) => {
        clearTimeout(timer);
        this.take = undefined;
        resolve(line);
      };
      const timer = setTimeout(() => take(), ATTEMPT_MS);
      this.take = take;
      this.ended = () => take();
      this.pump();
      // It may have ended before its turn.
      if (this.isClosed) take();
    });
  }

  /** @param {string} text */
  send(text) {
    if (!this.isClosed) this.#socket?.send(text);
  }

  close() {
    // A socket may report its close as an error.
    if (this.isClosed) return;
    this.isClosed = true;
    this.take = undefined;
    this.#socket?.close();
  }
}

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
      const connection = new Connection(url, this.#options.WebSocket);
      const greet = () => this.#greet(connection);
      const attempt = connection.opened.then(() => (this.#turn = this.#turn.then(greet, greet)));
      attempts.push(attempt);
      await Promise.race([sleep(STAGGER_MS), attempt.catch(() => {})]);
      if (!this.#needsNode) return [];
    }
    return Promise.any(attempts).then(() => [], ({ errors }) => errors);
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

/** RFC 6455 without extensions, for versions of Node without a WebSocket. */
async function nodeWebSocket() {
  // Bundlers ignore a variable name.
  /** @param {string} name */
  const load = (name) => import(/* webpackIgnore: true */ /* @vite-ignore */ `node:${name}`);
  /** @type {[typeof import('http'), typeof import('https'), typeof import('crypto')]} */
  const [http, https, { createHash, randomBytes }] = await Promise.all([load('http'), load('https'), load('crypto')]);
  const [TEXT, CLOSE, PING, PONG] = [1, 8, 9, 10];

  return class {
    onopen = () => {};
    onclose = () => {};
    /** @type {(error: Error) => void} */
    onerror = () => {};
    /** @type {(event: { data: string }) => void} */
    onmessage = () => {};
    #request;
    /** @type {import('net').Socket | undefined} */
    #socket;

    /** @param {string} url @param {string[]} protocols */
    constructor(url, [protocol]) {
      const key = randomBytes(16).toString('base64');
      const accept = createHash('sha1').update(`${key}258EAFA5-E914-47DA-95CA-C5AB0DC85B11`).digest('base64');
      const headers = { connection: 'upgrade', upgrade: 'websocket', 'sec-websocket-version': '13' };
      Object.assign(headers, { 'sec-websocket-key': key, 'sec-websocket-protocol': protocol });
      /** @param {unknown} [error] */
      const end = (error) => {
        this.#request.destroy();
        this.#socket?.destroy();
        if (error instanceof Error) this.onerror(error);
        this.onclose();
      };
      this.#request = (url.startsWith('wss') ? https : http).get(url.replace('ws', 'http'), { headers });
      this.#request.on('error', end).on('response', end).on('upgrade', (response, socket, head) => {
        this.#socket = socket.on('error', () => {});
        const { 'sec-websocket-accept': accepted, 'sec-websocket-protocol': chosen } = response.headers;
        if (accepted === accept && chosen === protocol) this.#receive(socket, head).then(end, end);
        else end();
      });
    }

    /** @param {AsyncIterable<Buffer>} socket @param {Buffer} bytes */
    async #receive(socket, bytes) {
      const chunks = socket[Symbol.asyncIterator]();
      /** @param {number} count */
      const take = async (count) => {
        // At the end of the connection this throws.
        while (bytes.length < count) bytes = Buffer.concat([bytes, (await chunks.next()).value]);
        const taken = bytes.subarray(0, count);
        bytes = bytes.subarray(count);
        return taken;
      };
      this.onopen();
      for (const message = []; ; ) {
        const [first, second] = await take(2);
        const length = second < 126 ? second : Number(`0x${(await take(second === 126 ? 2 : 8)).toString('hex')}`);
        const payload = await take(length);
        // A text, or 0: its continuation.
        if ((first & 0x7f) === (message.length > 0 ? 0 : TEXT) && second < 128) {
          message.push(payload);
          if (first >= 0x80) this.onmessage({ data: Buffer.concat(message.splice(0)).toString() });
        } else if (first === (0x80 | PING)) {
          this.#write(PONG, payload);
        } else if (first !== (0x80 | PONG)) {
          return this.close();
        }
      }
    }

    /** Frames of clients are masked, each with another key. @param {number} opcode @param {Buffer} payload */
    #write(opcode, payload) {
      const size = payload.length;
      const mask = randomBytes(4);
      const long = size < 65_536 ? [126] : [127, 0, 0, 0, 0, size >> 24, size >> 16];
      const [length, ...longer] = size < 126 ? [size] : [...long, size >> 8, size];
      const head = [0x80 | opcode, 0x80 | length, ...longer, ...mask];
      this.#socket?.write(Buffer.concat([Buffer.from(head), payload.map((byte, at) => byte ^ mask[at & 3])]));
    }

    /** @param {string} text */
    send(text) {
      this.#write(TEXT, Buffer.from(text));
    }

    close() {
      if (!this.#socket) return this.#request.destroy();
      // 1000: nothing went wrong.
      this.#write(CLOSE, Buffer.from([3, 232]));
      return this.#socket.destroySoon();
    }
  };
}
