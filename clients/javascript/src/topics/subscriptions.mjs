// Passes events to the program's callbacks and loops, and reports to the node how far they have come.

import { about, throwLater } from '../errors.mjs';
import { Backlog } from './backlog.mjs';
import { Deliveries } from './deliveries.mjs';
import { Loop } from './loop.mjs';
import { Routes } from './routes.mjs';
import { membersOf, withoutWildcards } from './selectors.mjs';

const SEEN_MS = 100;
const SEEN_BYTES = 256 * 1024;
/** What a queued event costs besides its value. */
const EVENT_BYTES = 100;
export const SELECTION_REMEDIES = { 208: 'a session can have 1,024 subscriptions, so use a wider selector, a selector set or a second client' };

export class Subscriptions {
  #backlog;
  #isProceeding = false;
  #routes = new Routes();
  /** Up to here the node knows the events to be handled; and bytes of events since. @type {Position | undefined} */
  #seen;
  #unseen = 0;
  /** @type {Timer} */
  #seenTimer;
  /** They wait for the end of a position. @type {(() => void)[]} */
  #waiting = [];
  #scopes = 0;
  #channel;
  #notify;

  /** @param {Own.Channel} channel @param {Own.Notify} notify */
  constructor(channel, notify) {
    this.#channel = channel;
    this.#notify = notify;
    this.deliveries = new Deliveries((event, topic, cost) => this.#dispatch(event, topic, cost), channel.jsonText);
    this.#backlog = new Backlog(channel);
  }

  /** @param {Wire.Event} line @param {Own.Connection} link */
  take(line, link) {
    if (link.held.size > 0 || this.#backlog.isFull) link.held.add(line);
    else this.#process(line, link);
  }

  /** Processes the events that were held back, as far as the loops have room. */
  proceed() {
    const link = this.#channel.serving;
    // A callback that reads a loop gets here in the middle of an event.
    if (!link || this.#isProceeding) return;
    this.#isProceeding = true;
    try {
      for (const line of link.held) {
        if (this.#backlog.isFull || this.#channel.serving !== link) break;
        link.held.delete(line);
        this.#process(line, link);
      }
    } finally {
      this.#isProceeding = false;
    }
  }

  /** @param {Wire.Event} line @param {Own.Connection} link */
  #process(line, link) {
    this.#unseen += line.length;
    if (!this.deliveries.expand(line, link.hasRawValues)) return this.#channel.loseDeltas(link);
    this.#settle(line);
    this.deliveries.take(line);
    this.#settle();
    this.#backlog.watch();
    return this.#report();
  }

  /** A new connection serves the session. */
  rewind() {
    this.#seen = undefined;
  }

  /** Resets the subscribers of a renewed session. @param {Own.Entry[]} selections the commands that subscribe it again */
  async restore(selections) {
    const finish = this.deliveries.restart();
    await Promise.allSettled(selections.map(async (entry) => {
      await entry.answer;
      await new Promise((resolve) => this.deliveries.whenDelivered(entry.number, () => resolve(undefined)));
    }));
    if (this.#channel.over) return;
    finish();
    this.#settle();
  }

  /** @type {Api.Session['whenConsistent']} */
  whenConsistent(callback) {
    if (this.#waiting.push(callback) === 1) queueMicrotask(() => this.#settle());
  }

  /** Ends batches and calls back, unless that would split a command. @param {Wire.Event} [next] */
  #settle(next) {
    for (const loop of this.#backlog.loops) {
      if (loop.hasOpenBatch && this.deliveries.isConsistent(next)) loop.endBatch();
    }
    if (this.#waiting.length === 0 || !this.deliveries.isConsistent(next)) return;
    for (const callback of this.#waiting.splice(0)) {
      try {
        callback();
      } catch (error) {
        throwLater(error);
      }
    }
  }

  /** Yields events, or batches of them. @param {boolean} hasBatches */
  loop(hasBatches) {
    const loop = new Loop(hasBatches);
    for (const { introduction, newest } of this.deliveries.topics.values()) {
      loop.add({ event: introduction, bytes: 0 });
      if (newest) loop.add({ event: { ...newest, initial: true }, bytes: 0 });
    }
    this.#backlog.loops.add(loop);
    queueMicrotask(() => this.#settle());
    const ended = () => {
      this.#backlog.loops.delete(loop);
      queueMicrotask(() => this.proceed());
    };
    const events = loop.read({ isOver: () => Boolean(this.#channel.over), taken: () => this.proceed(), ended });
    events.next();
    return events;
  }

  /** @type {Api.Session['on']} */
  on(selector, receive, failed = throwLater, loaded) {
    const members = membersOf(withoutWildcards(selector));
    if ([receive, failed, loaded ?? failed].some((callback) => typeof callback !== 'function')) {
      throw new TypeError(`on() takes only functions after the selector ${selector}`);
    }
    let isActive = true;
    /** @type {Own.Handler} */
    const handler = (event) => {
      try {
        receive(event.path, event.value, event);
      } catch (error) {
        throwLater(error);
      }
    };
    const route = { number: (this.#scopes += 1), members, handler };
    this.#routes.add(route);
    // The node does not send these values again. Later, as a handler of the same topic may be the caller.
    queueMicrotask(() => {
      for (const { path, newest, handlers } of this.deliveries.candidates(members)) {
        if (!isActive || handlers.has(handler) || !members.some(({ selects }) => selects(path))) continue;
        handlers.add(handler);
        if (newest) handler({ ...newest, initial: true });
      }
    });
    const scope = `on-${route.number}`;
    const { commands } = this.#channel;
    /** @param {Api.Error} error */
    const lost = (error) => isActive && failed !== throwLater && failed(error);
    const select = async () => {
      const entry = commands.prepare({ select: { scope, selector, select: true } }, { timeout: Infinity, lost });
      commands.enqueue(entry);
      await about(selector, entry.answer, SELECTION_REMEDIES);
      if (!loaded) return;
      const load = () => isActive && loaded();
      this.deliveries.whenDelivered(entry.number, () => this.whenConsistent(load));
    };
    const hasFailed = Boolean(this.#channel.over?.error);
    select().catch((error) => {
      if (hasFailed || !this.#channel.over) failed(error);
      // The event `closed` reports a later end too, so it is no uncaught error.
      else if (this.#channel.over.error) lost(error);
    });
    return () => {
      if (!isActive) return;
      isActive = false;
      this.#routes.delete(route);
      this.deliveries.forget(route);
      commands.send({ select: { scope, selector: '?.*//', select: false } }, { timeout: Infinity }).catch(() => {});
    };
  }

  /** Reports an event of the session as a whole. @param {Api.Event} event */
  emit(event) {
    this.#settle();
    this.#dispatch(event);
    this.#settle();
  }

  /** @type {Own.Emit} */
  #dispatch(event, topic, cost) {
    const { loops } = this.#backlog;
    for (const loop of loops) loop.add({ ...cost, event, bytes: EVENT_BYTES + (cost?.bytes ?? 0) }, topic);
    if (!topic) {
      this.#notify(event, loops.size > 0);
    } else if (event.type === 'subscribed') {
      for (const { handler } of this.#routes.matching(event.path)) topic.handlers.add(handler);
    } else {
      for (const handler of topic.handlers) handler(/** @type {Api.TopicEvent} */ (event));
    }
  }

  #report() {
    if (this.#unseen >= SEEN_BYTES) this.sendSeen();
    else this.#seenTimer ??= setTimeout(() => this.sendSeen(), SEEN_MS);
  }

  /** The node waits for this after many bytes, and so for events that are held back. */
  sendSeen() {
    clearTimeout(this.#seenTimer);
    this.#seenTimer = undefined;
    const seen = this.deliveries.newest;
    // Many events may have one position.
    const link = this.#channel.serving;
    if (!link || !seen || (seen === this.#seen && !this.#unseen)) return;
    [this.#seen, this.#unseen] = [seen, 0];
    link.send(`{"seen":"${seen}"}`);
  }
}
