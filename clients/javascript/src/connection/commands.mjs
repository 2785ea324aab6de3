// Commands: their numbers, their order, and sending them again.

import { errorOf } from '../errors.mjs';
import { later } from '../positions.mjs';
import { lineOf } from '../values.mjs';

const ACKED_STEP = 64;

/** @param {Own.Entry} entry */
const isSelection = ({ text }) => /^\{"(select|listen|unlisten)"/.test(text);

export class Commands {
  #channel;
  #deliveries;
  /** Unanswered ones; the next new number, and the next one to send. @type {Map<number, Own.Entry>} */
  #commands = new Map();
  #next = 1;
  #cursor = 1;
  #acked = 0;
  /** @type {Timer} */
  #pause;
  /**
   * Refused ones that are sent again, or continued; and later ones, which wait until those are answered.
   * @type {Own.Entry[]}
   */
  #again = [];
  /** @type {Own.Entry[]} */
  #held = [];
  #isHeld = false;
  /** Whether topics may be added; undefined until the first addition is answered. @type {boolean | undefined} */
  mayAdd;

  /** @param {Own.Channel} channel @param {Own.Deliveries} deliveries */
  constructor(channel, deliveries) {
    this.#channel = channel;
    this.#deliveries = deliveries;
  }

  /** @param {Wire.Command} command */
  async send(command) {
    const entry = this.prepare(command);
    this.enqueue(entry);
    return entry.answer;
  }

  /**
   * Gives something up that the session holds, also if its roles change meanwhile. False if the session did not hold it.
   * @param {Wire.Command} command
   */
  async giveUp(command, isWanted = () => true) {
    while (this.#channel.isOpen && isWanted()) {
      try {
        return !(await this.send(command)).unchanged;
      } catch (error) {
        if (this.#channel.isOpen && /** @type {Api.Error} */ (error).code !== 203) throw error;
      }
    }
    return false;
  }

  /**
   * `next(reply)` gives the command that continues this one, if any; `instead(code)` the one to send if this is refused.
   * Both come before commands that the program gives later. `isAhead`: an update works without it if the topic exists.
   * @param {Wire.Command} command @param {Own.Sequels} sequels
   */
  prepare(command, { next, instead, isAhead } = {}) {
    this.#channel.checkOpen();
    const entry = /** @type {Own.Entry} */ ({ text: lineOf(command), next, instead, isAhead });
    entry.answer = new Promise((resolve, reject) => Object.assign(entry, { resolve, reject }));
    return entry;
  }

  get unfinished() {
    return [...this.#commands.values(), ...this.#again, ...this.#held];
  }

  /** @param {Own.Entry} entry */
  enqueue(entry) {
    if (this.#isHeld) {
      this.#held.push(entry);
      return;
    }
    // Only its answer says whether it is complete.
    this.#isHeld = Boolean(entry.next || (entry.isFirst && this.mayAdd === false));
    const number = (entry.number = this.#next);
    this.#next += 1;
    this.#commands.set(number, entry);
    if (isSelection(entry)) this.#deliveries.changing(number);
    this.flush();
  }

  /** The lowest unanswered number, or the next one. */
  first() {
    return this.#commands.keys().next().value ?? this.#next;
  }

  flush() {
    const link = this.#channel.serving;
    if (!link) return;
    const first = this.first();
    if (first - this.#acked > ACKED_STEP) {
      this.#acked = first;
      link.send(`{"acked_below":${first}}`);
    }
    while (!this.#pause && this.#cursor < this.#next && this.#cursor - first < link.limits.in_flight_max) {
      const { text } = /** @type {Own.Entry} */ (this.#commands.get(this.#cursor));
      link.send(`{"n":${this.#cursor},"command":${text}}`);
      this.#cursor += 1;
      link.isAwaited = true;
    }
  }

  /**
   * This one is sent again, or has another part: in its order among the others, and before those that are held.
   * @param {Own.Entry} entry @param {object | false | ''} [command]
   */
  #repeat(entry, command) {
    try {
      if (command) entry.text = lineOf(command);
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
    if (!this.#isHeld || this.#commands.size > 0) return;
    this.#isHeld = false;
    for (const entry of [...this.#again.splice(0), ...this.#held.splice(0)]) {
      if (entry.isAhead && this.mayAdd === false) entry.resolve();
      else this.enqueue(entry);
    }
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
    this.#commands.delete(number);
    if (entry.isAhead) this.mayAdd = this.mayAdd !== false && refused?.code !== 401;
    this.#deliveries.answered(number, refused ? undefined : index);
    entry.refused = refused;
    if (!refused && !isSelection(entry)) this.#overtake();
    const follows = refused ? entry.instead?.(refused.code) : entry.next?.(reply);
    // 203: the roles have changed, and the command is void under this number.
    if (follows || refused?.code === 203) this.#repeat(entry, follows);
    else if (refused) entry.reject(errorOf(refused));
    else entry.resolve({ index, unchanged, reply });
    // What is sent instead is refused for good.
    if (refused && follows) entry.instead = undefined;
    this.#release();
  }

  /** @param {Api.Error} error */
  end(error) {
    clearTimeout(this.#pause);
    for (const { reject } of this.unfinished) reject(error);
  }
}
