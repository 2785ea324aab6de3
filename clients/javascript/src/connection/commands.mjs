// Commands: their numbers, their order, and sending them again.

import { QuorateError, errorOf, unanswered } from '../errors.mjs';
import { later } from '../positions.mjs';
import { DELAY_MS_MAX, within } from '../time.mjs';
import { lineOf } from '../values.mjs';
import { Registrations, groupOf } from './registrations.mjs';
import { Restoration } from './restoration.mjs';

const ACKED_STEP = 64;

/** @param {Own.Entry} entry */
const isSelection = ({ text }) => /^\{"(select|listen|unlisten)"/.test(text);
/** Whether a command's effect ends with its session, so that the next session can repeat it safely. @param {Own.Entry} entry */
const isSessionBound = ({ text }) => /^\{"(select|(un)?listen|(un)?register_handler|(acquire|release)_lock|set_will)"/.test(text);

export class Commands {
  #channel;
  #deliveries;
  /** Unanswered ones; the next new number, and the next one to send. @type {Map<number, Own.Entry>} */
  #commands = new Map();
  #next = 1;
  #cursor = 1;
  /** Commands get their numbers when they are first sent, so these can still be withdrawn. @type {Set<Own.Entry>} */
  #unsent = new Set();
  /** Unsent commands of workers, which are outside the order of the program's commands. @type {Set<Own.Entry>} */
  #urgent = new Set();
  #acked = 0;
  /** @type {Timer} */
  #pause;
  /**
   * Refused ones that are sent again, or continued; and later ones, which wait until those are answered.
   * @type {Own.Entry[]}
   */
  #again = [];
  /** @type {Set<Own.Entry>} */
  #held = new Set();
  #isHeld = false;
  /** Queued commands that must not be sent yet. @type {Set<Own.Entry>} */
  #reserved = new Set();
  #registrations;
  /** @type {Restoration | undefined} */
  #restoration;
  #timeout;

  /** @param {Own.Channel} channel @param {Own.Deliveries} deliveries @param {Own.Options} options */
  constructor(channel, deliveries, { timeout, renewSession }) {
    this.#timeout = timeout;
    this.#registrations = renewSession ? new Registrations() : undefined;
    this.#channel = channel;
    this.#deliveries = deliveries;
  }

  /** @param {Wire.Command} command @param {Own.Sequels} [sequels] */
  async send(command, sequels) {
    const entry = this.prepare(command, sequels);
    this.enqueue(entry);
    return entry.answer;
  }

  /** Queues a command now, and sends it and later commands after `turn`. @param {Wire.Command} command @param {Promise<unknown>} turn */
  async reserve(command, turn) {
    const entry = this.prepare(command);
    this.#reserved.add(entry);
    this.enqueue(entry);
    const proceed = () => {
      if (this.#reserved.delete(entry)) this.flush();
    };
    turn.then(proceed);
    return entry.answer.finally(proceed);
  }

  /** Sends a command for which the reserved ones wait. @param {Wire.Command} command */
  async sendBeforeReserved(command) {
    for (const queue of this.#reserved.size > 0 ? [this.#unsent, this.#held] : []) {
      const entries = [...queue];
      const place = entries.findIndex((other) => this.#reserved.has(other));
      if (place < 0) continue;
      // `close` waits for the reserved commands, and so for this one.
      const entry = this.#channel.over ? this.prepare(command) : this.#entryOf(command);
      for (const moved of [entry, ...entries.slice(place)]) {
        queue.delete(moved);
        queue.add(moved);
      }
      this.flush();
      return entry.answer;
    }
    return this.send(command);
  }

  /**
   * Gives something up that the session holds, also if its roles change meanwhile. False if the session did not hold it.
   * @param {Wire.Command} command
   */
  async giveUp(command, isWanted = () => true) {
    while (this.#channel.isOpen && isWanted()) {
      try {
        return !(await this.send(command, { timeout: Infinity })).unchanged;
      } catch (error) {
        if (this.#channel.isOpen && /** @type {Api.Error} */ (error).code !== 203) throw error;
      }
    }
    return false;
  }

  /** Limits the wait for a change that the client goes on attempting. @type {<T>(change: Promise<T>) => Promise<T>} */
  async limited(change) {
    const done = await within(this.#timeout, change.then((result) => ({ result })));
    if (!done) throw unanswered(new QuorateError(506), true);
    return done.result;
  }

  /**
   * `next(reply)` gives the command that continues this one, if any. It comes before commands that the program gives later.
   * @param {Wire.Command} command @param {Own.Sequels} sequels
   */
  prepare(command, sequels = {}) {
    this.#channel.checkOpen();
    return this.#entryOf(command, sequels);
  }

  /** @param {Wire.Command} command @param {Own.Sequels} sequels */
  #entryOf(command, { timeout = this.#timeout, ...sequels } = {}) {
    const { text, raws } = lineOf(command);
    const entry = /** @type {Own.Entry} */ ({ text, raws, ...sequels });
    entry.answer = new Promise((resolve, reject) => Object.assign(entry, { resolve, reject }));
    if (timeout <= DELAY_MS_MAX) {
      const timer = setTimeout(() => this.#expire(entry), timeout);
      const stop = () => clearTimeout(timer);
      entry.answer.then(stop, stop);
    }
    return entry;
  }

  /** A command that was sent keeps its number, because the cluster accepts no gap. @param {Own.Entry} entry */
  #expire(entry) {
    entry.isExpired = true;
    entry.reject(unanswered(new QuorateError(506), this.#commands.get(entry.number) === entry || Boolean(entry.isPartlyApplied)));
    this.#unsent.delete(entry);
    this.#held.delete(entry);
    this.#release();
  }

  get unfinished() {
    return [...this.#commands.values(), ...this.#urgent, ...this.#unsent, ...this.#again, ...this.#held];
  }

  /** @param {Own.Entry} entry */
  enqueue(entry) {
    if (entry.isUrgent) {
      this.#urgent.add(entry);
      this.flush();
      return;
    }
    if (this.#isHeld) {
      this.#held.add(entry);
      return;
    }
    // Only its answer says whether it is complete.
    this.#isHeld = Boolean(entry.next);
    this.#unsent.add(entry);
    this.flush();
  }

  /** The lowest unanswered number, or the next one. */
  first() {
    return this.#commands.keys().next().value ?? this.#next;
  }

  flush() {
    const link = this.#channel.serving;
    if (!link || this.#channel.holdsCalls) return;
    const first = this.first();
    if (first - this.#acked > ACKED_STEP) {
      this.#acked = first;
      link.send(`{"acked_below":${first}}`);
    }
    while (!this.#pause && this.#cursor - first < link.limits.in_flight_max) {
      if (this.#cursor >= this.#next && !this.#numberNext()) break;
      const { text, raws } = /** @type {Own.Entry} */ (this.#commands.get(this.#cursor));
      link.send(`{"n":${this.#cursor},"command":${text}}`, raws);
      this.#cursor += 1;
      link.isAwaited = true;
    }
  }

  #numberNext() {
    const queue = this.#urgent.size > 0 ? this.#urgent : this.#unsent;
    const [entry] = queue;
    if (!entry || this.#reserved.has(entry)) return false;
    queue.delete(entry);
    entry.number = this.#next;
    this.#next += 1;
    this.#commands.set(entry.number, entry);
    if (isSelection(entry)) {
      this.#deliveries.changing(entry.number);
      // Events that are held back would keep its initial values away.
      queueMicrotask(() => this.#channel.subscriptions.proceed());
    }
    return true;
  }

  /**
   * This one is sent again, or has another part: in its order among the others, and before those that are held.
   * @param {Own.Entry} entry @param {object | false | ''} [command]
   */
  #repeat(entry, command) {
    try {
      if (command) Object.assign(entry, lineOf(command));
    } catch (error) {
      entry.reject(error);
      return;
    }
    this.#again.push(entry);
    this.#isHeld = true;
  }

  /** A change was carried out. Earlier ones that were refused fail: sent again, they would come after it. */
  #overtake() {
    this.#again = this.#again.filter((entry) => {
      if (!entry.refused || isSelection(entry)) return true;
      entry.reject(errorOf(entry.refused));
      return false;
    });
  }

  #release() {
    if (!this.#isHeld) return;
    for (const { isUrgent } of this.#commands.values()) if (!isUrgent) return;
    const [first] = this.#unsent;
    // A reserved command may be waiting for one that has to be sent again.
    if (!first || this.#reserved.has(first)) this.#requeue([...this.#again, ...this.#unsent, ...this.#held]);
  }

  /** Replaces all waiting commands. @param {Own.Entry[]} entries */
  #requeue(entries) {
    this.#isHeld = false;
    this.#again = [];
    this.#held.clear();
    this.#unsent.clear();
    for (const entry of entries) if (!entry.isExpired) this.enqueue(entry);
  }

  continue() {
    clearTimeout(this.#pause);
    this.#pause = undefined;
    this.flush();
  }

  /** A new connection serves the session: everything unanswered is sent again. */
  rewind() {
    [this.#cursor, this.#acked] = [this.first(), 0];
  }

  /**
   * The session has ended. Fails the commands whose outcome is unknown, and queues the others for the next session,
   * behind its registrations. @param {Api.Error} error
   */
  restart(error) {
    const waiting = this.unfinished.filter((entry) => {
      const isUnknown = this.#commands.get(entry.number) === entry && !isSessionBound(entry);
      if (isUnknown) entry.reject(unanswered(error, true));
      // A refused write must not be repeated after a later one that may have been applied.
      const isOvertaken = entry.refused && this.#commands.size > 0 && !isSessionBound(entry);
      if (isOvertaken) entry.reject(unanswered(error, Boolean(entry.isPartlyApplied)));
      return !isUnknown && !isOvertaken && !entry.isRestoring;
    });
    this.#commands.clear();
    this.#next = 1;
    this.#requeue([]);
    this.#restoration?.stop();
    this.#restoration = this.#registrations && new Restoration(this.#channel, this.#registrations);
    this.#restoration?.run();
    this.#requeue([...this.#unsent, ...waiting]);
  }

  /** The groups of registrations for which a command is unanswered. */
  get changingGroups() {
    return new Set(this.unfinished.filter(isSessionBound).map(({ text }) => groupOf(JSON.parse(text))));
  }

  get selections() {
    return this.unfinished.filter(isSelection);
  }

  /** This command and all later ones were not accepted. @param {Wire.Throttled} throttled */
  throttle({ first, retry_ms: wait }) {
    this.#cursor = Math.min(this.#cursor, Math.max(first, this.first()));
    clearTimeout(this.#pause);
    this.#pause = setTimeout(() => this.continue(), wait);
  }

  /** Takes a line with one answer, or with a run of them. @param {Wire.Line} line */
  take(line) {
    if (line.ok) {
      const [first, count, index] = line.ok;
      for (let step = 0; step < count; step += 1) this.#answer({ n: first + step, index: later(index, step) });
    } else {
      this.#answer(/** @type {Wire.Answer} */ (line));
    }
    this.flush();
  }

  /** @param {Wire.Answer} answer */
  #answer({ n: number, index, unchanged = false, reply, refused = reply?.refused }) {
    const entry = this.#commands.get(number);
    if (!entry) return;
    // The node is about to say why the session has ended, which decides what becomes of the command.
    if (refused?.code === 201 && this.#channel.mayRenew) return;
    this.#commands.delete(number);
    this.#deliveries.answered(number, refused ? undefined : index);
    entry.refused = refused;
    entry.isPartlyApplied ||= !refused;
    if (!refused && !entry.isRestoring && isSessionBound(entry)) this.#registrations?.record(entry);
    if (!refused && !isSelection(entry) && !entry.isUrgent) this.#overtake();
    const follows = !refused && entry.next?.(reply);
    // 203: the roles have changed, and the command is void under this number.
    if (follows || (refused?.code === 203 && !entry.isUrgent)) this.#repeat(entry, follows);
    else if (refused) entry.reject(errorOf(refused));
    else entry.resolve({ index, unchanged, reply });
    this.#release();
  }

  /** @param {Api.Error} error */
  end(error) {
    clearTimeout(this.#pause);
    for (const { reject } of this.unfinished) reject(error);
  }
}
