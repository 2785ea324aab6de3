// One WebSocket, and its lines.

import { base64Line, joined, lengthOf, rawParts } from '../binary.mjs';
import { QuorateError } from '../errors.mjs';
import { LineReader } from './line_reader.mjs';

/** Time for a connection, and for the answer to a hello. */
const ATTEMPT_MS = 5_000;
/** A socket does not report the look-up of its host name, so it gets this much more time while a node is needed. */
const LOOKUP_MS = 30_000;
/** The node's pings wait behind a long download, so the client sends signs of life unasked. */
const KEEPALIVE_MS = 1_000;
const KEEPALIVE_LENGTH = 8 * 1024;
/** A node answers only after a whole message has arrived, so lines are joined only up to this length. */
const BATCH_LENGTH = 16 * 1024;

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
  reader = new LineReader(this.lines);
  /** Its node has announced raw values in the welcome. */
  hasRawValues = false;
  /** The lines that were given since the last message. @type {Own.Line} */
  #batch = { text: '', raws: [] };
  #batchLength = 0;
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

  /** @param {string} url @param {Own.SocketClass} Socket @param {() => boolean} isNeeded */
  constructor(url, Socket, isNeeded) {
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
      this.#socket.binaryType = 'arraybuffer';
      this.#socket.onopen = () => {
        clearInterval(timer);
        hasOpened = true;
        resolve();
      };
      this.#socket.onerror = ({ message }) => end(message);
      this.#socket.onclose = () => end();
      this.#socket.onmessage = ({ data }) => {
        if (data instanceof Blob) this.#abandon("the WebSocket class delivers a Blob; make it honour binaryType = 'arraybuffer'");
        else this.#receive(typeof data === 'string' || ArrayBuffer.isView(data) ? data : new Uint8Array(data));
      };
    });
  }

  /** @param {Own.Content} data */
  #receive(data) {
    this.#receivedSinceSent += data.length;
    if (this.#receivedSinceSent >= KEEPALIVE_LENGTH && performance.now() - this.#sentAt >= KEEPALIVE_MS) this.send('\n');
    this.heard?.();
    try {
      if (typeof data === 'string') this.reader.readText(data);
      else this.reader.readBytes(data);
      this.reason = this.lines.at(-1)?.close;
      this.pump();
    } catch (error) {
      this.#abandon(/** @type {Error} */ (error).message);
    }
  }

  /** Ends the connection for a message that cannot be read. @param {string} text */
  #abandon(text) {
    this.close();
    this.ended?.({ code: 103, text });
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
      this.ended = (refused) => take(refused && /** @type {Wire.Line} */ ({ refused }));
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

  /** Lines that the program gives before it yields share a message. @param {string} text @param {Uint8Array[]} raws */
  send(text, raws = []) {
    if (raws.length > 0 && !this.hasRawValues) {
      this.send(base64Line({ text, raws }));
      return;
    }
    this.#receivedSinceSent = 0;
    const length = text.length + lengthOf(raws) + 1;
    if (this.#batchLength + length > BATCH_LENGTH) this.#flush();
    if (this.#batchLength === 0) Promise.resolve().then(() => this.#flush());
    this.#batch.text += this.#batchLength === 0 ? text : `\n${text}`;
    for (const raw of raws) this.#batch.raws.push(raw);
    this.#batchLength += length;
  }

  #flush() {
    const [batch, length, socket] = [this.#batch, this.#batchLength, this.#socket];
    if (length === 0) return;
    this.#batch = { text: '', raws: [] };
    this.#batchLength = 0;
    this.#sentAt = performance.now();
    this.longestSent = Math.max(this.longestSent, length);
    if (this.isClosed || !socket) return;
    if (batch.raws.length === 0) socket.send(batch.text);
    else if (socket.sendParts) socket.sendParts(rawParts(batch));
    else socket.send(joined(rawParts(batch)));
  }

  close() {
    // A goodbye may be waiting.
    this.#flush();
    // A socket may report its close as an error.
    if (this.isClosed) return;
    this.isClosed = true;
    this.take = undefined;
    this.#socket?.close();
  }
}
