// Notices a node that has fallen silent.

/** Silence is counted in steps: a page may sleep. */
const TICK_MS = 250;
/** Before a ping, if an answer is due; and for the answer. */
const AWAITED_TICKS = 2;
const PATIENCE_TICKS_MIN = 4;
const PATIENCE_TICKS_MAX = 60;

export class Liveness {
  #patience = PATIENCE_TICKS_MIN;
  /** @type {Timer} */
  #ticks;
  #channel;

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

  /** A line has arrived. @param {Own.Connection} link */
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
    if (link.pinged === undefined) {
      const usual = link.limits.beat_ms;
      const beat = ((link.idleMs ?? usual) + usual / 4) / TICK_MS;
      if (link.silence < (link.isAwaited ? AWAITED_TICKS : beat)) return;
      link.pinged = link.silence;
      link.send('{"r":0,"read":{"level":"stale","query":"ping"}}');
    } else if (link.silence - link.pinged >= 3 * this.#patience) {
      this.#channel.lose(link);
    } else if (link.silence - link.pinged >= this.#patience && !link.isSilent) {
      link.isSilent = true;
      // The network may only be slow.
      this.#patience = Math.min(2 * this.#patience, PATIENCE_TICKS_MAX);
      this.#channel.search.run();
    }
  }
}
