// Reads: queries, their deadlines, and sending them again.

import { serialized } from '../binary.mjs';
import { QuorateError, TRANSIENT } from '../errors.mjs';
import { answerAsText } from '../json_text.mjs';
import { indexOf } from '../positions.mjs';
import { DELAY_MS_MAX, abortable, sleep } from '../time.mjs';
import { checked } from '../values.mjs';

/** The limit of the reads that the client makes by itself, and repeats. */
export const READ_MS = 10_000;
/** How long a node holds a query that waits for something. */
export const WAIT_MS = 4_000;
export const REPEAT_MS = 100;

export class Reads {
  #channel;
  /** @type {Map<number, Own.Read>} */
  #reads = new Map();
  #number = 0;
  /** A node limits requests and other reads separately. @type {Own.Lane} */
  #requests = { unsent: new Set(), sent: new Set() };
  /** @type {Own.Lane} */
  #queries = { unsent: new Set(), sent: new Set() };

  /** @param {Own.Channel} channel @param {number} timeout */
  constructor(channel, timeout) {
    this.timeout = timeout;
    this.jsonText = channel.jsonText;
    this.#channel = channel;
  }

  /** The content of the answer. @type {Api.Session['read']} */
  async read(query, options) {
    return (await this.reply(query, options)).content;
  }

  /**
   * The content of the answer, and the index of the state that it shows.
   * @param {string | object} query @param {Parameters<Api.Session['read']>[1]} options
   */
  async reply(query, { level, atLeast, timeout = this.timeout } = {}) {
    this.#channel.checkOpen();
    const number = (this.#number += 1);
    const deadline = timeout > DELAY_MS_MAX ? undefined : Math.ceil(timeout);
    const read = { level, at_least: atLeast && indexOf(atLeast), deadline_ms: deadline, query };
    const { text, raws } = checked(serialized({ r: number, read }));
    const { request, reauthenticate: isLogin } = Object(query);
    const lane = request ? this.#requests : this.#queries;
    /** @type {Wire.ReadAnswer['reply']} */
    const { index, answer } = await new Promise((resolve, reject) => {
      const timer = deadline === undefined ? undefined : setTimeout(() => this.#fail(entry, new QuorateError(506)), timeout);
      const entry = { number, text, raws, lane, isLogin, timer, resolve, reject };
      this.#reads.set(number, entry);
      lane.unsent.add(entry);
      this.flush();
    });
    if (this.jsonText) answerAsText(answer);
    return { index, content: /** @type {any} */ (typeof answer === 'string' ? answer : Object.values(answer)[0]) };
  }

  /**
   * Reads until a node answers, however long none is reachable.
   * @param {string | object} query @param {AbortSignal} [signal] @param {Api.ReadOptions} options
   */
  async persist(query, signal, options = { timeout: READ_MS }) {
    for (;;) {
      signal?.throwIfAborted();
      try {
        return await abortable(this.read(query, options), signal);
      } catch (error) {
        if (!(error instanceof QuorateError && TRANSIENT.includes(error.code))) throw error;
        await sleep(REPEAT_MS);
      }
    }
  }

  flush() {
    const link = this.#channel.serving;
    if (!link) return;
    this.#send(this.#queries, link);
    if (!this.#channel.holdsCalls) this.#send(this.#requests, link);
  }

  /** @param {Own.Lane} lane @param {Own.Connection} link */
  #send({ unsent, sent }, link) {
    for (const read of unsent) {
      if (sent.size >= link.limits.reads_max) return;
      unsent.delete(read);
      sent.add(read);
      link.send(read.text, read.raws);
      link.isAwaited = true;
    }
  }

  /** @param {Own.Read} read */
  #remove(read) {
    clearTimeout(read.timer);
    this.#reads.delete(read.number);
    if (!read.lane.sent.delete(read)) read.lane.unsent.delete(read);
    this.flush();
  }

  /** @param {Own.Read} read @param {QuorateError} error */
  #fail(read, error) {
    this.#remove(read);
    read.reject(error);
  }

  /** A new connection serves the session. */
  rewind() {
    // Another client may have received these.
    for (const read of [...this.#requests.sent]) this.#fail(read, new QuorateError(603));
    const { sent, unsent } = this.#queries;
    this.#queries.unsent = new Set([...sent, ...unsent]);
    sent.clear();
  }

  /** Fails the changes of credentials that were meant for a session that has ended. @param {QuorateError} error */
  abandon(error) {
    for (const read of this.#reads.values()) if (read.isLogin) this.#fail(read, error);
  }

  /** @param {Wire.ReadAnswer} answer */
  take({ r: number, reply }) {
    const { refused } = reply.answer;
    const read = this.#reads.get(number);
    if (!read) return;
    const pause = refused?.code === 201 && this.#channel.mayRenew ? REPEAT_MS : refused?.retry_ms;
    if (pause && read.lane === this.#queries) {
      setTimeout(() => {
        if (read.lane.sent.delete(read)) read.lane.unsent = new Set([read, ...read.lane.unsent]);
        this.flush();
      }, pause);
    } else if (refused) {
      const error = new QuorateError(refused.code, refused.text);
      this.#fail(read, refused.retry_ms === undefined ? error : Object.assign(error, { retry_ms: refused.retry_ms }));
    } else {
      this.#remove(read);
      read.resolve(reply);
    }
  }

  /** @param {QuorateError} error */
  end(error) {
    for (const read of this.#reads.values()) this.#fail(read, error);
  }
}
