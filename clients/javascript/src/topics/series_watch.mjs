// The latest events of a time series, kept up to date. The watch subscribes first and reads afterwards, so the two
// overlap, and sequence numbers reveal both duplicates and gaps.

import { QuorateError, throwLater } from '../errors.mjs';
import { within } from '../time.mjs';
import { readSeries, seriesEventOf } from './series.mjs';

export class SeriesWatch {
  /** Ordered by `id`. @type {Api.SeriesEvent[]} */
  #events = [];
  #hasOlder = false;
  /** The highest sequence number that is accounted for; undefined until the series has been read. @type {number | undefined} */
  #newest;
  /** The read in progress, and the live events that wait for it. @type {Own.SeriesLoad | undefined} */
  #load;
  #options;
  #reads;
  #unsubscribe;

  /** @param {Own.Channel} channel @param {Own.Given<'watchSeries'>} given */
  constructor(channel, ...[path, receive, { last = 50, keep = 1_000, failed = throwLater } = {}]) {
    if (!(last >= 1)) throw new RangeError('last must be at least 1');
    const hasFailed = Boolean(channel.over?.error);
    /** @param {Api.Error} error */
    const fail = (error) => (hasFailed || channel.isOpen) && failed(error);
    this.#options = { path, receive, last, keep: Math.max(keep, last), fail };
    this.#reads = channel.reads;
    const loaded = () => this.#load || this.#newest !== undefined || this.#reload();
    this.#unsubscribe = channel.subscriptions.on(`>${path}`, (_path, _value, event) => this.#take(event), fail, loaded);
  }

  close() {
    this.#unsubscribe();
    this.#clear();
  }

  /** @type {Api.SeriesWatch['loadOlder']} */
  async loadOlder(count = this.#options.last) {
    const end = performance.now() + this.#reads.timeout;
    /** @type {<T>(step: Promise<T>) => Promise<T>} */
    const limited = async (step) => {
      const done = await within(Math.max(end - performance.now(), 0), step.then((result) => ({ result })));
      if (!done) throw new QuorateError(506);
      return done.result;
    };
    while (this.#load) await limited(Promise.allSettled([this.#load.done]));
    if (!this.#hasOlder) return;
    await this.#read(undefined, (read) => limited(read({ before: this.#events[0].id, limit: count })), ({ events, more }) => {
      this.#options.keep += events.length;
      this.#events = [...events, ...this.#events];
      this.#hasOlder = more;
      this.#show(events);
    });
  }

  #clear() {
    this.#load?.stop.abort();
    this.#load = this.#newest = undefined;
    this.#events = [];
    this.#hasOlder = false;
  }

  /** @param {Api.TopicEvent} event */
  #take(event) {
    if (event.type === 'unsubscribed') {
      this.#clear();
      return this.#show([]);
    }
    const { $sequence, $timestamp, $author: author, $original } = event.headers ?? {};
    // A plain message is not an event of the series.
    if ($sequence === undefined || (event.transient && $original === undefined)) return undefined;
    const sequence = Number($sequence);
    if (this.#load && !event.initial) return this.#load.waiting.push(event);
    if (event.initial || this.#newest === undefined || sequence > this.#newest + 1) return this.#reload(event.version, sequence);
    this.#newest = Math.max(this.#newest, sequence);
    const original = $original === undefined ? undefined : Number($original);
    return this.#merge(seriesEventOf({ sequence, timestamp_ms: Number($timestamp), author, original }, event.value));
  }

  /** @param {Api.SeriesEvent} event */
  #merge(event) {
    if (event.id === event.sequence) {
      if (event.id <= (this.#events.at(-1)?.id ?? -1)) return;
      this.#hasOlder ||= this.#events.length >= this.#options.keep;
      this.#events = [...this.#events, event].slice(-this.#options.keep);
    } else {
      const edited = this.#events.find(({ id }) => id === event.id);
      if (!edited || edited.sequence >= event.sequence) return;
      this.#events = this.#events.map((held) => (held === edited ? event : held));
    }
    this.#show([event]);
  }

  /** Reads the events that are shown too, since they may have been edited or lost in a restore. @param {Position} [version] */
  #reload(version, sequence = -1) {
    const { last, keep, fail } = this.#options;
    const newest = this.#newest;
    const held = new Map(this.#events.map((event) => [event.sequence, event.time.getTime()]));
    const from = this.#events[0]?.id ?? 0;
    /** @param {Own.ReadSeries} read */
    const query = async (read) => {
      const since = newest === undefined ? undefined : await read({ from, limit: keep });
      if (!since?.events.length) return read({ limit: last });
      const older = await read({ before: since.events[0].id, limit: Math.max(last - since.events.length, 0) });
      return { events: [...older.events, ...since.events], more: older.more };
    };
    this.#read(version, query, ({ events, more }) => {
      this.#events = events;
      this.#hasOlder = more;
      this.#newest = events.reduce((highest, event) => Math.max(highest, event.sequence), sequence);
      const changes = events.filter((event) => held.get(event.sequence) !== event.time.getTime());
      this.#show(changes, newest !== undefined && events[0]?.id > newest + 1);
    }).catch(fail);
  }

  /**
   * Replaces the read in progress, and holds live events back until the result is applied.
   * @param {Position | undefined} atLeast @param {(read: Own.ReadSeries) => Promise<Api.SeriesPage>} query
   * @param {(page: Api.SeriesPage) => void} apply
   */
  #read(atLeast, query, apply) {
    this.#load?.stop.abort();
    /** @type {Own.SeriesLoad} */
    const load = (this.#load = { stop: new AbortController(), waiting: [] });
    const { signal } = load.stop;
    // On a slow link, a time limit would request the same large page again and again.
    const reads = { read: (/** @type {string | object} */ page) => this.#reads.persist(page, signal, { atLeast, timeout: Infinity }) };
    const run = async () => {
      try {
        const page = await query((options) => readSeries(reads, this.#options.path, options));
        if (!signal.aborted) apply(page);
      } catch (error) {
        if (signal.aborted) return;
        if (Object(error).code !== 301) throw error;
        apply({ events: [], more: false });
      } finally {
        if (!signal.aborted) this.#load = undefined;
        for (const event of load.waiting) if (!signal.aborted && this.#newest !== undefined) this.#take(event);
        // A query that has timed out is still reading.
        load.stop.abort();
      }
    };
    return (load.done = run());
  }

  /** @param {Api.SeriesEvent[]} changes */
  #show(changes, gap = false) {
    try {
      this.#options.receive({ events: this.#events, more: this.#hasOlder, changes, gap });
    } catch (error) {
      throwLater(error);
    }
  }
}
