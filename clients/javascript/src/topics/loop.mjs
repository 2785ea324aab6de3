// The queue of one `events()` or `batches()` loop.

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
  /** The bytes of queued values that do not count as long as their topic exists. @type {Map<Own.Topic | undefined, number>} */
  #waived = new Map();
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

  /** @param {Own.Queued} part @param {Own.Topic} [topic] */
  add(part, topic) {
    if (part.isCurrent) this.#waive(part);
    // The event that ends a topic counts for its unread values, or topics that come and go would fill the queue without limit.
    for (const ended of part.event.type === 'reset' ? this.#waived.keys() : part.event.type === 'unsubscribed' ? [topic] : []) {
      part.bytes += this.#waived.get(ended) ?? 0;
      this.#waived.delete(ended);
    }
    // After `closed`, the rest of an open batch will never arrive.
    if (this.#open && part.event.type !== 'closed') this.#open.push(part);
    else this.#offer([part]);
  }

  /** @param {Own.Queued} part */
  #waive(part) {
    const { storedIn, bytes } = part;
    part.bytes = 0;
    if (!storedIn || bytes === 0) return;
    part.waived = bytes;
    this.#waived.set(storedIn, (this.#waived.get(storedIn) ?? 0) + bytes);
  }

  /** Accounts for an event that leaves the queue. @param {Own.Queued} part */
  #remove({ bytes, waived, storedIn }) {
    this.bytes -= bytes;
    if (!waived) return;
    const rest = (this.#waived.get(storedIn) ?? 0) - waived;
    if (rest > 0) this.#waived.set(storedIn, rest);
    else this.#waived.delete(storedIn);
  }

  endBatch() {
    if (this.#open) this.#offer(this.#open.splice(0));
  }

  /** @param {Own.Queued[]} parts */
  #offer(parts) {
    this.#queue.add({ parts, time: performance.now() });
    for (const { bytes } of parts) this.bytes += bytes;
    this.hasSkippable ||= parts.some(({ isSkippable }) => isSkippable);
    this.#wake();
  }

  /**
   * Drops the skippable values from before `time` that a newer stored value in the queue replaces. The others no longer
   * count while their topic exists, since it has at most one of them. @param {number} time @param {Position} position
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
      const kept = entry.parts.filter((part) => {
        if (!part.isSkippable) return true;
        if (newest.get(part.storedIn) !== part) {
          this.#remove(part);
          return false;
        }
        if (!part.storedIn?.hasEnded) {
          this.bytes -= part.bytes;
          this.#waive(part);
        }
        return true;
      });
      skipped += entry.parts.length - kept.length;
      entry.parts = kept;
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
          for (const part of entry.parts) this.#remove(part);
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
