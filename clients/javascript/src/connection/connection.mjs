// One WebSocket, and its lines.

import { QuorateError } from '../errors.mjs';
import { baseOf } from '../topics/deltas.mjs';

/** Time for a connection, and for the answer to a hello. */
const ATTEMPT_MS = 5_000;
/** A socket does not report the look-up of its host name, so it gets this much more time while a node is needed. */
const LOOKUP_MS = 30_000;
/** The node's pings wait behind a long download, so the client sends signs of life unasked. */
const KEEPALIVE_MS = 1_000;
const KEEPALIVE_LENGTH = 8 * 1024;

/** @type {(text: string, jsonText: boolean) => Wire.Line} */
function parse(text, jsonText) {
  const line = JSON.parse(text);
  if (line.initial?.request > Number.MAX_SAFE_INTEGER) {
    // A number does not keep all digits.
    line.initial.request = BigInt(/** @type {string[]} */ (/"request":"?(\d+)/.exec(text))[1]);
  }
  line.length = text.length;
  if (line.v !== undefined) line.bytes = baseOf(text, jsonText);
  return line;
}

/** A connection to one node. Its lines wait while nobody takes them. */
export class Connection {
  /** @type {((line: Wire.Line) => void) | undefined} */
  take;
  /** @type {((close?: Wire.Refusal) => void) | undefined} */
  ended;
  /** @type {((error: Error) => void) | undefined} */
  overdue;
  /** @type {Wire.Line[]} */
  lines = [];
  /** Events that wait for room in the program's loops, while other lines go on. @type {Set<Wire.Event>} */
  held = new Set();
  /** Called for each message, even if it completes no line. @type {(() => void) | undefined} */
  heard;
  /** The start of a line that the next message continues. */
  partial = '';
  /** The length of the longest message since the last ping. */
  longestSent = 0;
  /** The unanswered pings, each with `longestSent` at its time. @type {{ time: number, upload: number }[]} */
  pings = [];
  #sentAt = 0;
  #receivedSinceSent = 0;
  silence = 0;
  isAwaited = false;
  isSilent = false;
  isSuspended = false;
  /** The program has been told that no node serves the session, although this connection lasts. */
  isPaused = false;
  /** The name of its node. */
  node = '';
  /** @type {number | undefined} */
  pinged;
  /** The longer interval that the last heartbeat has announced. @type {number | undefined} */
  idleMs;
  /** @type {Timer} */
  suspicion;
  /** Those of the welcome; nothing is sent before it. @type {Wire.Limits} */
  limits = { in_flight_max: 0, reads_max: 0, beat_ms: 0, reconnect_timeout_ms: 0 };
  /** @type {Own.Socket | undefined} */
  #socket;
  #jsonText;

  /** @param {string} url @param {Own.SocketClass} Socket @param {() => boolean} isNeeded @param {boolean} jsonText */
  constructor(url, Socket, isNeeded, jsonText) {
    this.#jsonText = jsonText;
    this.url = url;
    /** @type {Promise<void>} */
    this.opened = new Promise((resolve, reject) => {
      const failure = (reason = 'no connection') => new QuorateError(0, `${url}: ${reason}`, 'Unreachable');
      /** @param {string} [reason] */
      const end = (reason) => {
        clearInterval(timer);
        this.close();
        if (!hasOpened) reject(failure(reason));
        this.ended?.();
      };
      let hasOpened = false;
      let waited = 0;
      const timer = setInterval(() => {
        this.overdue?.(failure('no answer in time'));
        waited += ATTEMPT_MS;
        if (waited > LOOKUP_MS || !isNeeded()) end();
      }, ATTEMPT_MS);
      this.#socket = new Socket(`${url.replace(/^http/, 'ws')}v1/ws`, ['quorate.json.1']);
      this.#socket.onopen = () => {
        clearInterval(timer);
        hasOpened = true;
        resolve();
      };
      this.#socket.onerror = ({ message }) => end(message);
      this.#socket.onclose = () => end();
      this.#socket.onmessage = ({ data }) => this.#receive(data);
    });
  }

  /** @param {string} data */
  #receive(data) {
    this.#receivedSinceSent += data.length;
    if (this.#receivedSinceSent >= KEEPALIVE_LENGTH && performance.now() - this.#sentAt >= KEEPALIVE_MS) this.send('\n');
    this.heard?.();
    try {
      const texts = data.split('\n');
      texts[0] = this.partial + texts[0];
      this.partial = texts.pop() ?? '';
      for (const text of texts) if (text) this.lines.push(parse(text, this.#jsonText));
      this.reason = this.lines.at(-1)?.close;
      this.pump();
    } catch (error) {
      this.close();
      this.ended?.({ code: 103, text: /** @type {Error} */ (error).message });
    }
  }

  pump() {
    const lines = this.lines;
    let count = 0;
    try {
      while (this.take && count < lines.length) {
        count += 1;
        this.take(lines[count - 1]);
      }
    } finally {
      lines.splice(0, count);
    }
  }

  /** @returns {Promise<Wire.Line | undefined>} */
  first() {
    return new Promise((resolve) => {
      /** @param {Wire.Line} [line] */
      const take = (line) => {
        clearTimeout(timer);
        this.take = undefined;
        resolve(line);
      };
      const timer = setTimeout(() => take(), ATTEMPT_MS);
      this.take = take;
      this.ended = () => take();
      this.pump();
      // It may have ended before its turn.
      if (this.isClosed) take();
    });
  }

  /** Asks whose session this is, before anything else is sent. @returns {Promise<Wire.SessionInfo | undefined>} */
  async identify() {
    this.send('{"r":0,"read":{"query":"session_info"}}');
    const others = [];
    let line;
    while ((line = await this.first()) && line.r !== 0) others.push(line);
    this.lines.unshift(...others);
    return Object(line).reply?.answer.session;
  }

  /** @param {string} text */
  send(text) {
    this.#sentAt = performance.now();
    this.#receivedSinceSent = 0;
    this.longestSent = Math.max(this.longestSent, text.length);
    if (!this.isClosed) this.#socket?.send(text);
  }

  close() {
    // A socket may report its close as an error.
    if (this.isClosed) return;
    this.isClosed = true;
    this.take = undefined;
    this.#socket?.close();
  }
}
