// Reads: queries, their deadlines, and sending them again.

import { QuorateError, TRANSIENT } from '../errors.mjs';
import { answerAsText } from '../json_text.mjs';
import { indexOf } from '../positions.mjs';
import { DELAY_MS_MAX, abortable, sleep, within } from '../time.mjs';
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
    const text = checked(JSON.stringify({ r: number, read }));
    /** @type {Promise<Wire.ReadAnswer['reply']>} */
    const reading = new Promise((resolve, reject) => {
      this.#reads.set(number, { text, isRequest: Object(query).request, isLogin: Object(query).reauthenticate, resolve, reject });
    });
    this.flush();
    const reply = await within(timeout, reading).finally(() => {
      this.#reads.delete(number);
      this.flush();
    });
    if (!reply) throw new QuorateError(506);
    const { index, answer } = reply;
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
    let [requests, reads] = [0, 0];
    for (const read of this.#reads.values()) {
      if ((read.isRequest ? (requests += 1) : (reads += 1)) > link.limits.reads_max || read.isSent) continue;
      if (read.isRequest && this.#channel.holdsCalls) continue;
      link.send(read.text);
      link.isAwaited = read.isSent = true;
    }
  }

  /** A new connection serves the session. */
  rewind() {
    for (const read of this.#reads.values()) {
      // Another client may have received it.
      if (read.isRequest && read.isSent) read.reject(new QuorateError(603));
      else read.isSent = false;
    }
  }

  /** Fails the changes of credentials that were meant for a session that has ended. @param {QuorateError} error */
  abandon(error) {
    for (const read of this.#reads.values()) if (read.isLogin) read.reject(error);
  }

  /** @param {Wire.ReadAnswer} answer */
  take({ r: number, reply }) {
    const { refused } = reply.answer;
    const read = this.#reads.get(number);
    if (!read) return;
    const pause = refused?.code === 201 && this.#channel.mayRenew ? REPEAT_MS : refused?.retry_ms;
    if (pause && !read.isRequest) {
      setTimeout(() => {
        read.isSent = false;
        this.flush();
      }, pause);
    } else if (refused) {
      const error = new QuorateError(refused.code, refused.text);
      read.reject(refused.retry_ms === undefined ? error : Object.assign(error, { retry_ms: refused.retry_ms }));
    } else {
      read.resolve(reply);
    }
  }

  /** @param {QuorateError} error */
  end(error) {
    for (const { reject } of this.#reads.values()) reject(error);
  }
}
