// A WebSocket for Node.js 20.

import { joined, lengthOf } from '../binary.mjs';

/** Masks a payload with the key in the word before it. @param {Int32Array} words */
function maskWords(words) {
  const key = words[0];
  for (let at = 1; at < words.length; at += 1) words[at] ^= key;
}

/** The length in the complete head of a frame. A masked frame gets 0. @param {Buffer} bytes @param {number} at */
function payloadLength(bytes, at) {
  const second = bytes[at + 1];
  if (second === 126) return bytes.readUInt16BE(at + 2);
  if (second === 127) return Number(bytes.readBigUInt64BE(at + 2));
  return second > 127 ? 0 : second;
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
    /** The opcode and the fragments of an unfinished message. */
    #kind = 0;
    /** @type {Buffer[]} */
    #fragments = [];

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
     * Finds the frames in the bytes of the socket, and copies only a frame that spans chunks.
     * @param {import('net').Socket} socket @param {Buffer} head @param {(error?: unknown) => void} end
     */
    #receive(socket, head, end) {
      /** The start of a frame, and how many more bytes its head or its payload needs. @type {Buffer[]} */
      const parts = [];
      let missing = 0;
      let isOver = false;
      /** @param {Buffer} bytes @param {number} at */
      const scan = (bytes, at) => {
        while (at < bytes.length && !isOver) {
          const second = bytes[at + 1] ?? 0;
          const start = at + (second === 126 ? 4 : second === 127 ? 10 : 2);
          const next = start + (start > bytes.length ? 0 : payloadLength(bytes, at));
          if (next > bytes.length) {
            parts.push(bytes.subarray(at));
            missing = next - bytes.length;
            return;
          }
          // A server must not mask its frames.
          isOver = second > 127 || !this.#takeFrame(bytes[at], bytes.subarray(start, next));
          at = next;
        }
      };
      /** @param {Buffer} chunk */
      const take = (chunk) => {
        let at = 0;
        while (missing > 0 && at < chunk.length) {
          const part = chunk.subarray(at, at + missing);
          parts.push(part);
          at += part.length;
          missing -= part.length;
          if (missing === 0) scan(Buffer.concat(parts.splice(0)), 0);
        }
        scan(chunk, at);
        if (!isOver) return;
        this.close();
        socket.destroy();
      };
      socket.on('data', take).on('error', end).on('close', () => end(ended));
      this.onopen();
      take(head);
    }

    /** Returns whether the connection goes on. @param {number} first the first byte of the frame @param {Buffer} payload */
    #takeFrame(first, payload) {
      const opcode = first & 0x7f;
      // The opcode 0 continues a message.
      if (this.#fragments.length > 0 ? opcode === 0 : opcode === TEXT || opcode === BINARY) {
        this.#kind = opcode || this.#kind;
        if (first < 0x80 || opcode === 0) this.#fragments.push(payload);
        if (first < 0x80) return true;
        const data = opcode === 0 ? Buffer.concat(this.#fragments.splice(0)) : payload;
        this.onmessage({ data: this.#kind === TEXT ? data.toString() : data });
        return true;
      }
      if (first === (0x80 | PING)) this.#write(PONG, [payload]);
      return first === (0x80 | PING) || first === (0x80 | PONG);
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
