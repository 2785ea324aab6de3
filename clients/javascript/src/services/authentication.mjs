// Authentication handlers: the program decides whether other clients may connect.

import { REPEAT_MS, WAIT_MS } from '../connection/reads.mjs';
import { RETRIES_MS } from '../connection/restoration.mjs';
import { Rejection, reasonOf, throwLater } from '../errors.mjs';
import { vetted } from '../options.mjs';
import { sleep } from '../time.mjs';

/** @param {Api.Verdict} verdict */
function verdictOf(verdict) {
  if (verdict === undefined) return 'abstain';
  /** @type {{ allow?: Api.Allowance, deny?: string }} */
  const { allow, deny } = Object(verdict);
  // Whatever is not clearly an allowance denies.
  if (deny !== undefined || !allow || typeof allow !== 'object') return { deny: reasonOf(deny ?? 'no valid verdict') };
  const { principal, roles, properties, validFor } = vetted('allow', allow);
  const lifetime = validFor === undefined ? undefined : Math.min(Math.max(Math.floor(validFor) || 0, 0), 2 ** 48);
  const allowance = { roles, properties, valid_ms: lifetime };
  return principal === undefined ? { allow: allowance } : { allow_as: { principal, allowance } };
}

export class Authenticator {
  #channel;
  #locks;
  #name;
  #decide;
  #failed;
  #stop = new AbortController();
  /** @type {Api.Lock | undefined} */
  #lock;

  /**
   * @param {Own.Channel} channel @param {Own.Locks} locks @param {string} name
   * @param {Api.Decide} decide @param {(error: unknown) => void} [failed]
   */
  constructor(channel, locks, name, decide, failed) {
    if (typeof decide !== 'function') throw new TypeError(`the authentication handler ${name} must be a function`);
    this.#channel = channel;
    this.#locks = locks;
    this.#name = name;
    this.#decide = decide;
    this.#failed = failed;
  }

  /** Resolves when the session serves. @returns {Promise<Api.Registration>} */
  async start() {
    const close = async () => {
      this.#stop.abort();
      await this.#lock?.release();
    };
    const begin = async () => {
      while (!(await this.#next(0)));
    };
    try {
      await this.#channel.commands.limited(begin());
    } catch (error) {
      close().catch(() => {});
      throw error;
    }
    const serve = async () => {
      let [known, deniableUntil] = [this.#channel.id, 0];
      for (;;) {
        const { id } = this.#channel;
        if (id !== known) [known, deniableUntil] = [id, performance.now() + RETRIES_MS];
        await this.#next(WAIT_MS).catch(async (error) => {
          // A renewed session may be refused the lock that is named after its predecessor.
          if (id !== this.#channel.id) return;
          if (error.code !== 401 || performance.now() >= deniableUntil) throw error;
          await sleep(10 * REPEAT_MS);
        });
      }
    };
    serve().catch((error) => {
      const isEnded = this.#stop.signal.aborted || !this.#channel.isOpen;
      close().catch(() => {});
      if (!isEnded) (this.#failed ?? throwLater)(error);
    });
    return { close };
  }

  /** Takes the next credentials, if there are any; false if the session does not serve. @param {number} wait */
  async #next(wait) {
    const { signal } = this.#stop;
    const name = `authenticator:${this.#name}@${this.#channel.id}`;
    const lock = (this.#lock ??= await this.#locks.lock(name, { scope: 'connection', signal }));
    const query = { next_credentials: { handler: this.#name, wait_ms: wait } };
    /** @type {{ shown?: Wire.Shown, serves: boolean }} */
    const { shown, serves } = await this.#channel.reads.persist(query, signal);
    if (shown) this.#answer(shown);
    if (serves) return true;
    // The lock was lost with the connection.
    this.#lock = undefined;
    await lock.release();
    await sleep(REPEAT_MS);
    return false;
  }

  /** @param {Wire.Shown} shown */
  async #answer({ id, principal = '', password, token, properties = {}, address }) {
    /** @param {unknown} verdict */
    const send = (verdict) => this.#channel.reads.read({ decide_credentials: { handler: this.#name, id, verdict } });
    try {
      await send(verdictOf(await this.#decide({ principal, password, token, properties, address })));
    } catch (error) {
      // Without a verdict, a later handler could accept the client.
      const isDeliberate = error instanceof Rejection;
      send({ deny: isDeliberate ? reasonOf(error) : 'the handler has failed' }).catch(() => {});
      if (isDeliberate || !this.#channel.isOpen || this.#stop.signal.aborted || Object(error).code === 506) return;
      if (this.#failed) this.#failed(error);
      else console.error(`quorate: the authentication handler ${this.#name} has failed:`, error);
    }
  }
}
