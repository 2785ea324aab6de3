// Gives a renewed session the registrations of its predecessor. A control client may grant the roles for them only after the
// session has opened, so refused ones are tried again for a while.

import { within } from '../time.mjs';

const FIRST_RETRY_MS = 100;
const LONGEST_RETRY_MS = 2_000;
export const RETRIES_MS = 30_000;
/** The session lacks a permission, or its roles have changed under the command. */
const ABOUT_ROLES = [401, 203];

export class Restoration {
  /** The refused registrations, of which the first has waited longest. @type {Set<Own.Registered>} */
  #refused = new Set();
  #isStopped = false;
  #isLastTry = false;
  #channel;
  #registrations;

  /** @param {Own.Channel} channel @param {Own.Registrations} registrations */
  constructor(channel, registrations) {
    this.#channel = channel;
    this.#registrations = registrations;
  }

  get #isOver() {
    return this.#isStopped || !this.#channel.isOpen;
  }

  /** The session has ended too, and its successor starts over. */
  stop() {
    this.#isStopped = true;
  }

  /** Queues all registrations at once, and repeats the refused ones. */
  async run() {
    await this.#send(this.#registrations.all);
    const end = performance.now() + RETRIES_MS;
    for (let pause = FIRST_RETRY_MS; this.#refused.size > 0 && !this.#isOver; pause = Math.min(2 * pause, LONGEST_RETRY_MS)) {
      await within(pause, this.#channel.ended);
      this.#isLastTry = performance.now() >= end;
      // A node slows a session down after many refusals, so one registration finds out whether the roles have arrived.
      if (this.#isLastTry || (await this.#retry(1))) await this.#retry(Infinity);
    }
  }

  /** Whether one of them was accepted. @param {number} count */
  async #retry(count) {
    if (this.#isOver) return false;
    const wanted = new Set(this.#registrations.all);
    this.#refused = new Set([...this.#refused].filter((registered) => wanted.has(registered)));
    // A repeat must not undo a change that the program has made since, such as unsubscribing.
    const changing = this.#channel.commands.changingGroups;
    const chosen = [...this.#refused].filter(({ group }) => !changing.has(group)).slice(0, count);
    await this.#send(this.#registrations.toRepeat(new Set(chosen)));
    return chosen.some((registered) => !this.#refused.has(registered));
  }

  /** @param {Own.Registered[]} registrations */
  #send(registrations) {
    return Promise.all(registrations.map(async (registered) => {
      const { command, lost } = registered;
      /** @type {Api.Error | undefined} */
      const error = await this.#channel.commands.send(command, { timeout: Infinity, isRestoring: true }).then(() => undefined, (refusal) => refusal);
      this.#refused.delete(registered);
      if (!error || this.#isOver) return;
      if (ABOUT_ROLES.includes(error.code) && !this.#isLastTry) {
        this.#refused.add(registered);
      } else if (this.#registrations.delete(registered)) {
        this.#channel.subscriptions.emit({ type: 'registrationLost', command, error });
        lost?.(error);
      }
    }));
  }
}
