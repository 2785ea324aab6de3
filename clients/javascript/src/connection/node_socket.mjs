// A WebSocket for Node.js 20.

import { joined, lengthOf } from '../binary.mjs';

/** Masks a payload with the key in the word before it. @param {Int32Array} words */
function maskWords(words) {
  const key = words[0];
  for (let at = 1; at < words.length; at += 1) words[at] ^= key;
}

/** RFC 6455 without extensions, for versions of Node without a WebSocket. */
export async function nodeWebSocket() {
  // Bundlers ignore a variable name.
  /** @param {string} name */
  const load = (name) => import(/* webpackIgnore: true */ /* @vite-ignore */ `node:${name}`);
  /** @type {[typeof import('http'), typeof import('https'), typeof import('crypto')]} */
  const [http, https, { createHash, randomBytes, randomInt }] = await Promise.all([load('http'), load('https'), load('crypto')]);
  const [TEXT, BINARY, CLOSE, PING, PONG] = [1, 2, 8, 9, 10];
  /** The longest head of a frame, rounded up so that the payload is aligned for masking by words. */
  const HEAD_BYTES = 16;
  /** @param {Buffer[]} parts */
  const whole = (parts) => (parts.length === 1 ? parts[0] : Buffer.concat(parts));
  const ended = new Error('the connection has ended');

  return class {
    onopen = () => {};
    onclose = () => {};
    /** @type {(error: Error) => void} */
    onerror = () => {};
    /** @type {(event: { data: string | Buffer }) => void} */
    onmessage = () => {};
    #request;
    /** @type {import('net').Socket | undefined} */
    #socket;

    /** @param {string} url @param {string[]} protocols */
    constructor(url, [protocol]) {
      const key = randomBytes(16).toString('base64');
      const accept = createHash('sha1').update(`${key}258EAFA5-E914-47DA-95CA-C5AB0DC85B11`).digest('base64');
      const headers = { connection: 'upgrade', upgrade: 'websocket', 'sec-websocket-version': '13' };
      Object.assign(headers, { 'sec-websocket-key': key, 'sec-websocket-protocol': protocol });
      /** @param {unknown} [error] */
      const end = (error) => {
        this.#request.destroy();
        this.#socket?.destroy();
        if (error instanceof Error) this.onerror(error);
        this.onclose();
      };
      this.#request = (url.startsWith('wss') ? https : http).get(url.replace('ws', 'http'), { headers });
      this.#request.on('error', end).on('response', end).on('upgrade', (response, socket, head) => {
        this.#socket = socket.on('error', () => {});
        const { 'sec-websocket-accept': accepted, 'sec-websocket-protocol': chosen } = response.headers;
        if (accepted === accept && chosen === protocol) this.#receive(socket, head, end);
        else end();
      });
    }

    /**
     * Passes the bytes of the socket to `#frames`, and copies only those of a frame that spans chunks.
     * @param {import('net').Socket} socket @param {Buffer} head @param {(error?: unknown) => void} end
     */
    #receive(socket, head, end) {
      const frames = this.#frames();
      /** @type {Buffer[]} */
      const parts = [];
      let missing = frames.next().value;
      /** @param {Buffer} chunk */
      const take = (chunk) => {
        for (let at = 0; missing !== undefined && (at < chunk.length || missing === 0); ) {
          const part = chunk.subarray(at, at + missing);
          parts.push(part);
          at += part.length;
          missing -= part.length;
          if (missing === 0) missing = frames.next(whole(parts.splice(0))).value;
        }
        if (missing === undefined) socket.destroy();
      };
      socket.on('data', take).on('error', end).on('close', () => end(ended));
      this.onopen();
      take(head);
    }

    /** Yields the number of bytes that it needs next. @returns {Generator<number, undefined, Buffer>} */
    *#frames() {
      for (let kind = 0, message = []; ; ) {
        const head = yield 2;
        const [first, second] = [head[0], head[1]];
        let length = second;
        if (second === 126) length = (yield 2).readUInt16BE();
        if (second === 127) length = Number((yield 8).readBigUInt64BE());
        if (second > 127) break;
        const [opcode, payload] = [first & 0x7f, yield length];
        // The opcode 0 continues a message.
        if (message.length > 0 ? opcode === 0 : opcode === TEXT || opcode === BINARY) {
          kind = opcode || kind;
          message.push(payload);
          if (first < 0x80) continue;
          const data = whole(message.splice(0));
          this.onmessage({ data: kind === TEXT ? data.toString() : data });
        } else if (first === (0x80 | PING)) {
          this.#write(PONG, [payload]);
        } else if (first !== (0x80 | PONG)) {
          break;
        }
      }
      this.close();
      return undefined;
    }

    /** Frames of clients are masked, each with another key. @param {number} opcode @param {string | Uint8Array[]} payload */
    #write(opcode, payload) {
      if (!this.#socket?.writable) return;
      const size = typeof payload === 'string' ? Buffer.byteLength(payload) : lengthOf(payload);
      const frame = Buffer.allocUnsafe(HEAD_BYTES + size + 3);
      if (typeof payload === 'string') frame.write(payload, HEAD_BYTES);
      else joined(payload, frame.subarray(HEAD_BYTES));
      // Unlike randomBytes, randomInt has a buffer.
      const words = new Int32Array(frame.buffer, frame.byteOffset + HEAD_BYTES - 4, 1 + Math.ceil(size / 4));
      words[0] = randomInt(2 ** 32);
      maskWords(words);
      const long = size < 65_536 ? [126] : [127, 0, 0, 0, 0, size >> 24, size >> 16];
      const head = size < 126 ? [0x80 | opcode, size] : [0x80 | opcode, ...long, size >> 8, size];
      head[1] |= 0x80;
      const start = HEAD_BYTES - 4 - head.length;
      frame.set(head, start);
      this.#socket.write(frame.subarray(start, HEAD_BYTES + size));
    }

    /** @param {string} text */
    send(text) {
      this.#write(TEXT, text);
    }

    /** Sends one binary message. Its parts are copied only once, into the frame. @param {Uint8Array[]} parts */
    sendParts(parts) {
      this.#write(BINARY, parts);
    }

    close() {
      if (!this.#socket) return this.#request.destroy();
      // 1000: nothing went wrong.
      this.#write(CLOSE, [Uint8Array.of(3, 232)]);
      return this.#socket.destroySoon();
    }
  };
}
