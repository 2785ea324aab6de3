// The queue of one `events()` or `batches()` loop.

/** @param {Own.Queued[]} parts */
const bytesOf = (parts) => parts.reduce((sum, { bytes }) => sum + bytes, 0);

export class Loop {
  /** The bytes that count towards the bound of the session. */
  bytes = 0;
  /** Whether a skippable value has arrived since the last compaction. */
  hasSkippable = false;
  /** Batches, or single events, in their order. @type {Set<Own.QueueEntry>} */
  #queue = new Set();
  /** In a loop over batches, the events of the batch that has not ended. @type {Own.Queued[] | undefined} */
  #open;
  /** The queued event that reports skipped values. @type {Api.Event & { type: 'lagged' } | undefined} */
  #lagged;
  #wake = () => {};

  /** @param {boolean} hasBatches */
  constructor(hasBatches) {
    this.#open = hasBatches ? [] : undefined;
  }

  get hasOpenBatch() {
    return Boolean(this.#open?.length);
  }

  /** When the oldest event was queued. */
  get since() {
    const [oldest] = this.#queue;
    return oldest?.time ?? Infinity;
  }

  /** @param {Own.Queued} part */
  add(part) {
    // After `closed`, the rest of an open batch will never arrive.
    if (this.#open && part.event.type !== 'closed') this.#open.push(part);
    else this.#offer([part]);
  }

  endBatch() {
    if (this.#open) this.#offer(this.#open.splice(0));
  }

  /** @param {Own.Queued[]} parts */
  #offer(parts) {
    this.#queue.add({ parts, time: performance.now() });
    this.bytes += bytesOf(parts);
    this.hasSkippable ||= parts.some(({ isSkippable }) => isSkippable);
    this.#wake();
  }

  /**
   * Drops the skippable values from before `time` that a newer stored value in the queue replaces. The others no longer
   * count, since each topic has at most one of them. @param {number} time @param {Position} position
   */
  compact(time, position) {
    /** @type {Map<Own.Topic | undefined, Own.Queued>} */
    const newest = new Map();
    for (const { parts } of this.#queue) for (const part of parts) if (part.storedIn) newest.set(part.storedIn, part);
    let skipped = 0;
    this.hasSkippable = false;
    for (const entry of this.#queue) {
      if (!entry.parts.some(({ isSkippable }) => isSkippable)) continue;
      if (entry.time >= time) {
        this.hasSkippable = true;
        break;
      }
      const kept = entry.parts.filter((part) => !part.isSkippable || newest.get(part.storedIn) === part);
      skipped += entry.parts.length - kept.length;
      this.bytes -= bytesOf(entry.parts.filter(({ isSkippable }) => isSkippable));
      entry.parts = kept.map((part) => (part.isSkippable ? { ...part, bytes: 0 } : part));
      if (kept.length === 0) this.#queue.delete(entry);
    }
    if (skipped === 0) return;
    if (!this.#lagged) this.#offer([{ event: (this.#lagged = { type: 'lagged', position, skipped: 0 }), bytes: 0 }]);
    this.#lagged.skipped += skipped;
  }

  /**
   * Yields nothing once, and then the events until `isOver`. Only a generator that has begun notices its end.
   * @param {{ isOver(): boolean, taken(): void, ended(): void }} session
   */
  async *read({ isOver, taken, ended }) {
    try {
      yield;
      while (this.#queue.size > 0 || !isOver()) {
        if (this.#queue.size === 0) await new Promise((resolve) => (this.#wake = () => resolve(undefined)));
        for (const entry of this.#queue) {
          const events = entry.parts.map(({ event }) => event);
          this.#queue.delete(entry);
          this.bytes -= bytesOf(entry.parts);
          if (events[0] === this.#lagged) this.#lagged = undefined;
          taken();
          yield this.#open ? events : events[0];
        }
      }
    } finally {
      ended();
    }
  }
}
