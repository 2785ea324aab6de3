// Notices a node that has fallen silent.

/** Silence is counted in steps: a page may sleep. */
const TICK_MS = 250;
/** Before a ping, if an answer is due; and for the answer. */
const AWAITED_TICKS = 2;
const PATIENCE_TICKS_MIN = 4;
const PATIENCE_TICKS_MAX = 60;
/** A socket does not show the progress of a message. It gets the time that 128 kbit/s need, and more after each failure. */
const TICK_BYTES_MAX = 4_000;
const TICK_BYTES_MIN = 500;
const PIECE_BYTES = 16 * 1024;
const CONFIRM_MS_MIN = 2_000;

export class Liveness {
  #patience = PATIENCE_TICKS_MIN;
  /** @type {Timer} */
  #ticks;
  #tickBytes = TICK_BYTES_MAX;
  #channel;
  /** When the last answered ping or hello was sent. Other messages prove nothing, since they may have waited in a buffer. */
  confirmedAt = 0;

  /** @param {Own.Channel} channel */
  constructor(channel) {
    this.#channel = channel;
  }

  start() {
    this.#ticks ??= setInterval(() => this.#tick(), TICK_MS);
  }

  stop() {
    clearInterval(this.#ticks);
  }

  /** A message has arrived. @param {Own.Connection} link */
  notice(link) {
    if (link.pinged !== undefined) {
      this.#patience = Math.min(Math.max(4 * (link.silence - link.pinged), PATIENCE_TICKS_MIN), PATIENCE_TICKS_MAX);
      link.pinged = undefined;
    }
    link.silence = 0;
    link.isAwaited = link.isSilent = false;
  }

  #tick() {
    const link = this.#channel.serving;
    if (!link) return;
    link.silence += 1;
    // The answer shows that an upload is over, or that the session is far from its expiry.
    const isUnconfirmed = this.#channel.mayRenew && Date.now() - this.confirmedAt > Math.max(this.#channel.reconnectMs / 4, CONFIRM_MS_MIN);
    if ((link.longestSent >= this.#tickBytes || isUnconfirmed) && link.pings.length === 0) this.#ping(link);
    const uploads = link.pings.map(({ upload }) => upload);
    const transfer = Math.floor(Math.max(link.longestSent, ...uploads, link.reader.isWithinLine ? PIECE_BYTES : 0) / this.#tickBytes);
    if (link.pinged === undefined) {
      const usual = link.limits.beat_ms;
      const beat = ((link.idleMs ?? usual) + usual / 4) / TICK_MS;
      if (link.silence < (link.isAwaited ? AWAITED_TICKS : beat)) return;
      link.pinged = link.silence;
      this.#ping(link);
    } else if (link.silence - link.pinged >= transfer + 3 * this.#patience) {
      this.#channel.lose(link);
    } else if (link.silence - link.pinged >= transfer + this.#patience && !link.isSilent) {
      link.isSilent = true;
      // The network may only be slow.
      this.#patience = Math.min(2 * this.#patience, PATIENCE_TICKS_MAX);
      if (transfer > 0) this.#tickBytes = Math.max(this.#tickBytes / 2, TICK_BYTES_MIN);
      this.#channel.search.run();
    }
  }

  /** @param {Own.Connection} link */
  #ping(link) {
    link.send('{"r":0,"read":{"level":"stale","query":"ping"}}');
    link.pings.push({ time: Date.now(), upload: link.longestSent });
    link.longestSent = 0;
  }
}
