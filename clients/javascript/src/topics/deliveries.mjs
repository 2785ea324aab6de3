// The event stream: `docs/reference/protocol.md`, §6 to §8.

import { leadingJson } from '../json_text.mjs';
import { higher, indexOf, lower, order } from '../positions.mjs';
import { decode } from '../values.mjs';
import { applyDelta, baseOf, valueTextBytes } from './deltas.mjs';
import { Groups } from './routes.mjs';

/** From this request number on, `initial` ends changes by others. */
const BY_OTHERS = 2n ** 62n;

/**
 * Whether the node could skip this stored value for a newer one. A part of a transaction over several topics must arrive.
 * @param {Api.Properties} properties @param {Wire.Value} line @param {Position} position
 */
function isSkippable({ CONFLATION = 'conflate', TIME_SERIES }, { single, last }, position) {
  const isAlone = single || (last && !Number(position.slice(indexOf(position).length + 1)));
  return Boolean(isAlone) && TIME_SERIES !== 'true' && (CONFLATION === 'conflate' || CONFLATION === 'always');
}

/** Which topics the session is subscribed to, and which events have arrived. */
export class Deliveries {
  /** @type {string | undefined} */
  lineage;
  /** @type {Position | undefined} */
  newest;
  /** @type {Map<string, Own.Topic>} */
  topics = new Map();
  /** @type {Groups<string, Own.Topic>} */
  #byPath = new Groups();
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
  /** While a renewed session receives its initial values: the callbacks that wait for them. @type {(() => void)[] | undefined} */
  #restoring;
  #emit;
  #jsonText;

  /** @param {Own.Emit} emit @param {boolean} jsonText */
  constructor(emit, jsonText) {
    this.#emit = emit;
    this.#jsonText = jsonText;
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

  /** Starts over for a renewed session. Returns a function to call when its initial values are complete. */
  restart() {
    const waiting = [...(this.#restoring ?? []), ...[...this.#changes.values()].flatMap(({ done }) => done ?? [])];
    const hadEvents = this.#hasEvents;
    this.#restoring = waiting;
    this.#setTopicsAside();
    this.#changes.clear();
    this.newest = this.#complete = this.#first = this.#answered = undefined;
    this.#byOthers = 0;
    this.isResetting = false;
    if (hadEvents) this.#emit({ type: 'reset', position: this.now, reason: 'session_renewed' });
    return () => {
      if (this.#restoring !== waiting) return;
      this.#restoring = undefined;
      if (!this.isResetting) this.#compare();
      for (const done of waiting) done();
      if (this.#hasEvents) this.#emit({ type: 'initial', position: this.now });
    };
  }

  #setTopicsAside() {
    for (const topic of this.topics.values()) {
      topic.hasEnded = true;
      this.#before.set(topic.path, topic);
    }
    this.topics.clear();
    this.#byPath = new Groups();
    this.#tooSlow.clear();
  }

  /** Turns a delta into a value, in place. False if its base is missing. @param {Wire.Event} line @param {boolean} hasRawValues */
  expand(line, hasRawValues) {
    const topic = line.d && this.topics.get(line.t ?? '');
    // `take` drops repeated events, and those of unknown topics.
    if (!line.d || !topic || order(line.p, topic.until) <= 0 || order(line.p, this.newest) < 0) return true;
    const value = topic.base && topic.baseVersion === line.base && applyDelta(topic.base, line.d, topic.introduction, hasRawValues);
    Object.assign(line, value);
    return Boolean(value);
  }

  /** @param {number} request */
  changing(request) {
    this.#changes.set(request, { begun: this.#complete });
  }

  /** Whether a change of the selections by this client waits for its initial values. */
  get isSelecting() {
    return this.#changes.size > Number(this.#changes.has(0));
  }

  /** For an answered change: calls back when its initial values have arrived. @param {number} request @param {() => void} done */
  whenDelivered(request, done) {
    const change = this.#changes.get(request);
    if (change) (change.done ??= []).push(done);
    else done();
  }

  /**
   * Whether the topics are as they were after one command. An event of a later command shows the end of a command whose
   * last event is not for this session. @param {Wire.Event} [next]
   */
  isConsistent(next) {
    if (this.isResetting || this.#restoring || this.#announced.length > 0) return false;
    // Initial values that a lost connection has cut off are sent again.
    for (const change of this.#changes.values()) if (change.isCovered && !change.isDelivered) return false;
    if (order(this.#complete, this.newest) >= 0) return true;
    if (!next?.p || next.events || next.reset || next.lagged) return false;
    return order(indexOf(next.p), this.newest) > 0;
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
      this.#introduce(line.item, this.now, line);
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
    } else if (line.unsub || line.note?.change?.endsWith('selected') || order(position, this.newest) >= 0) {
      // A node repeats the first two if it cannot know that they have arrived.
      this.#advance(position, line.last || line.progress);
      this.#happened(position, line);
    }
  }

  /** A renewed session has no position before its first event. */
  get now() {
    return this.newest ?? '0.0';
  }

  /** @param {Position} position @param {boolean} [isWhole] */
  #advance(position, isWhole) {
    this.#hasEvents = true;
    this.newest = higher(this.newest, position);
    if (isWhole) this.#complete = higher(this.#complete, position);
  }

  /** @param {Position} position @param {Wire.Event} line */
  #happened(position, line) {
    const { sub, unsub, note, lagged } = line;
    if (sub) {
      this.#introduce(sub, position);
    } else if (unsub) {
      const topic = this.topics.get(unsub.t);
      this.topics.delete(unsub.t);
      this.#tooSlow.delete(unsub.t);
      if (!topic) return;
      topic.hasEnded = true;
      this.#byPath.delete(topic.path, topic);
      if (unsub.reason === 'back_pressure') this.#tooSlow.add(unsub.t);
      this.#emit({ type: 'unsubscribed', path: topic.path, position, reason: unsub.reason }, topic);
    } else if (note) {
      this.#emit({ ...note, type: 'notified', topicType: note.type, position });
    } else if (lagged) {
      this.#emit({ type: 'lagged', position, skipped: lagged.skipped });
    } else if (line.t !== undefined) {
      const topic = this.topics.get(line.t);
      // Of an unknown topic the initial values follow, or it has been removed since.
      if (topic && order(position, topic.until) > 0) this.#value(topic, position, line, false);
    }
  }

  /** @param {Wire.Topic} topic @param {Position} position @param {Wire.Event} [item] */
  #introduce({ t: id, path, type: topicType, properties = {} }, position, item) {
    // Initial values may be ahead of the events.
    if (this.topics.has(id)) return;
    /** @type {Own.Topic['introduction']} */
    const introduction = { type: 'subscribed', path, position, topicType, properties };
    /** @type {Own.Topic} */
    const topic = { path, introduction, handlers: new Set(), until: undefined, base: undefined, baseVersion: undefined, newest: undefined };
    this.topics.set(id, topic);
    this.#byPath.add(path, topic);
    this.#tooSlow.delete(id);
    this.#emit(introduction, topic, { isCurrent: Boolean(item) });
    if (item?.v === undefined) return;
    this.#value(topic, item.version, item, true);
    // One command can set a topic more than once; an initial value is the last one.
    topic.until = `${item.version}.${2 ** 32 - 1}`;
  }

  /** @param {Own.Topic} topic @param {Position} position @param {Wire.Value} line @param {boolean} initial */
  #value(topic, position, line, initial) {
    const { v, h: headers, transient = false } = line;
    const { path, topicType, properties } = topic.introduction;
    const value = this.#jsonText && topicType === 'json' ? leadingJson(valueTextBytes(line)) : decode(topicType, v);
    const version = indexOf(position);
    /** @type {Own.Topic['newest']} */
    const event = { type: 'value', path, value, version, position, initial, transient, headers };
    topic.until = position;
    if (!transient) {
      topic.base = baseOf(line, topicType);
      topic.baseVersion = version;
    }
    const isStored = !transient && properties.DONT_RETAIN_VALUE !== 'true';
    // Outside JSON, null clears the topic, which then has no current value.
    if (isStored) topic.newest = value === null && topicType !== 'json' ? undefined : event;
    this.#emit(event, topic, {
      // A delta is shorter than its value.
      bytes: Math.max(line.length, line.bytes?.length ?? 0, v instanceof Uint8Array ? v.length : 0),
      isCurrent: initial,
      storedIn: isStored ? topic : undefined,
      isSkippable: isStored && !initial && isSkippable(properties, line, position),
    });
  }

  /** @param {Position} position @param {Wire.Reset} reset */
  #reset(position, { reason, lineage }) {
    // Without events before, nothing becomes invalid.
    const isNews = reason !== 'asked' || this.#hasEvents;
    this.#setTopicsAside();
    [this.lineage, this.newest, this.#complete, this.#first] = [lineage, position, position, position];
    this.isResetting = this.#hasEvents = true;
    for (const change of this.#changes.values()) {
      change.isCovered ||= change.index !== undefined && order(change.index, position) <= 0;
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
      for (const done of change.done?.splice(0) ?? []) done();
    }
    if (this.#restoring) return;
    if (!this.isResetting) this.#compare();
    if (isAwaited) this.#emit({ type: 'initial', position: this.now });
  }

  /** Informs handlers of topics, or their values, that were there before a reset only. */
  #compare() {
    if (this.#before.size === 0) return;
    for (const { path, newest } of this.topics.values()) {
      if (newest || !this.#before.get(path)?.newest) this.#before.delete(path);
    }
    for (const { path, handlers } of this.#before.values()) {
      for (const handler of handlers) handler({ type: 'unsubscribed', path, position: this.now, reason: 'reset' });
    }
    this.#before.clear();
  }

  /** The topics that a selector may match. Paths are looked up. @param {Own.Member[]} members */
  candidates(members) {
    return members.every(({ isPath }) => isPath) ? members.flatMap(({ root }) => this.#byPath.get(root)) : this.topics.values();
  }

  /** @param {Own.Route} route */
  forget({ members, handler }) {
    for (const topics of [this.candidates(members), this.#before.values()]) {
      for (const topic of topics) topic.handlers.delete(handler);
    }
  }
}
