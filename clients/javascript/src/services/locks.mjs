// Locks: names that one session of the cluster holds at a time.

import { WAIT_MS } from '../connection/reads.mjs';
import { abortable } from '../time.mjs';

export class Locks {
  /**
   * The cluster knows only sessions, so the callers of one session take turns. A name is here while one of them has the
   * turn, with those that wait for it.
   * @type {Map<string, (() => void)[]>}
   */
  #turns = new Map();
  /** @type {Map<Api.Lock, Api.LockScope>} */
  #acquired = new Map();
  #channel;

  /** @param {Own.Channel} channel */
  constructor(channel) {
    this.#channel = channel;
    channel.ended.then(() => {
      for (const waiting of this.#turns.values()) for (const wake of waiting.splice(0)) wake();
    });
  }

  /** Reports the locks that have ended with the session or the connection, and lets callers acquire them again. @param {Api.LockScope} ended */
  lose(ended) {
    for (const [lock, scope] of [...this.#acquired]) {
      if ((ended === 'connection' && scope === 'session') || !this.#acquired.delete(lock)) continue;
      this.#passTurn(lock.name);
      // An authentication handler acquires its lock again by itself.
      if (!lock.name.startsWith('authenticator:')) this.#channel.subscriptions.emit({ type: 'lockLost', lock });
    }
  }

  /** @type {Api.Session['lock']} */
  async lock(given, { scope = 'session', signal } = {}) {
    const name = given.replace(/^\/|\/$/g, '');
    this.#channel.checkOpen();
    signal?.throwIfAborted();
    const turn = this.#takeTurn(name);
    try {
      await abortable(turn, signal);
    } catch (error) {
      turn.then(() => this.#passTurn(name));
      throw error;
    }
    let sequence;
    // A place in the queue with the scope `connection` is lost with the connection.
    while (!sequence) sequence = await this.#ask(name, scope, true, signal);
    return this.#held(name, sequence, scope);
  }

  /** @type {Api.Session['tryLock']} */
  async tryLock(given, { scope = 'session' } = {}) {
    const name = given.replace(/^\/|\/$/g, '');
    this.#channel.checkOpen();
    if (this.#turns.has(name)) return undefined;
    this.#takeTurn(name);
    const sequence = await this.#ask(name, scope, false);
    if (sequence) return this.#held(name, sequence, scope);
    this.#passTurn(name);
    return undefined;
  }

  /** @param {string} name @returns {Promise<void>} */
  async #takeTurn(name) {
    const waiting = this.#turns.get(name);
    if (waiting) await new Promise((resolve) => waiting.push(() => resolve(undefined)));
    else this.#turns.set(name, []);
  }

  /** @param {string} name */
  #passTurn(name) {
    const wake = this.#turns.get(name)?.shift();
    if (wake) wake();
    else this.#turns.delete(name);
  }

  /**
   * The sequence, if the session gets the lock. A failure gives up its place and the turn.
   * @param {string} name @param {Api.LockScope} scope @param {boolean} wait @param {AbortSignal} [signal]
   * @returns {Promise<Position | undefined>}
   */
  async #ask(name, scope, wait, signal) {
    const { commands, reads } = this.#channel;
    try {
      const asking = commands.send({ acquire_lock: { name, scope, wait } }, wait ? { timeout: Infinity } : {});
      const { reply } = await abortable(asking, signal);
      let sequence = reply?.lock?.sequence;
      // With the scope `connection`, the answer may be about an earlier connection.
      for (let waits = sequence ? scope === 'connection' : wait; waits; waits &&= !sequence) {
        const query = { lock: { name, wait_ms: wait ? WAIT_MS : 0 } };
        ({ sequence, waits } = await (wait ? reads.persist(query, signal) : reads.read(query)));
      }
      // The session may have ended right after its answer.
      return this.#channel.isRenewing ? undefined : sequence;
    } catch (error) {
      this.#release(name).catch(() => {});
      throw error;
    }
  }

  /** @param {string} name */
  #release(name) {
    return this.#channel.commands.giveUp({ release_lock: { name } }).finally(() => this.#passTurn(name));
  }

  /** @param {string} name @param {Position} sequence @param {Api.LockScope} scope @returns {Api.Lock} */
  #held(name, sequence, scope) {
    const [entry, offset] = sequence.split('.').map(BigInt);
    /** @type {Api.Lock} */
    const lock = {
      name,
      sequence,
      token: () => entry << 16n | offset,
      isHeld: async () => {
        if (!this.#acquired.has(lock) || !this.#channel.isOpen) return false;
        return (await this.#channel.reads.read({ lock: { name, wait_ms: 0 } })).sequence === sequence;
      },
      release: async () => this.#acquired.delete(lock) && this.#channel.commands.limited(this.#release(name)),
    };
    this.#acquired.set(lock, scope);
    return lock;
  }
}
