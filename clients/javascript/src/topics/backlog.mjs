// Bounds the events that wait in the loops of a session: it skips values where the node could, and otherwise holds events back.

import { READ_MS } from '../connection/reads.mjs';

const SKIP_ABOVE_BYTES = 2 * 1024 * 1024;
const HOLD_ABOVE_BYTES = 4 * 1024 * 1024;
/** The program may be waiting for the initial values of a selection inside the loop that has to make room for them. */
const SELECTING_HOLD_ABOVE_BYTES = 256 * 1024 * 1024;
const CHECK_MS = 250;
/** A loop whose oldest event is younger than this is only working through a burst. */
const PATIENCE_MS = 1_000;

export class Backlog {
  /** @type {Set<Own.Loop>} */
  loops = new Set();
  #isChecking = false;
  #channel;

  /** @param {Own.Channel} channel */
  constructor(channel) {
    this.#channel = channel;
  }

  get #bytes() {
    let sum = 0;
    for (const { bytes } of this.loops) sum += bytes;
    return sum;
  }

  get isFull() {
    const bytes = this.#bytes;
    return bytes > HOLD_ABOVE_BYTES && (bytes > SELECTING_HOLD_ABOVE_BYTES || !this.#channel.subscriptions.deliveries.isSelecting);
  }

  /** Plans a compaction if one could help. */
  watch() {
    if (this.#isChecking || this.#bytes <= SKIP_ABOVE_BYTES || !this.#channel.isOpen) return;
    if (![...this.loops].some(({ hasSkippable }) => hasSkippable)) return;
    this.#isChecking = true;
    setTimeout(async () => {
      await this.#compact();
      this.#isChecking = false;
      this.#channel.subscriptions.proceed();
      this.watch();
    }, CHECK_MS);
  }

  async #compact() {
    const now = performance.now();
    const slow = [...this.loops].filter(({ hasSkippable, since }) => hasSkippable && now - since > PATIENCE_MS);
    if (slow.length === 0 || this.#bytes <= SKIP_ABOVE_BYTES) return;
    // A control client can switch conflation off at any time. Without an answer, the next check asks again.
    /** @type {Wire.SessionInfo | undefined} */
    const info = await this.#channel.reads.read('session_info', { timeout: READ_MS }).catch(() => {});
    if (!info || info.properties?.$Conflation === 'off' || this.#channel.over) return;
    for (const loop of slow) loop.compact(now, this.#channel.subscriptions.deliveries.now);
  }
}
