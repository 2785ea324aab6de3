// A WebSocket for Node.js 20.

/** RFC 6455 without extensions, for versions of Node without a WebSocket. */
export async function nodeWebSocket() {
  // Bundlers ignore a variable name.
  /** @param {string} name */
  const load = (name) => import(/* webpackIgnore: true */ /* @vite-ignore */ `node:${name}`);
  /** @type {[typeof import('http'), typeof import('https'), typeof import('crypto')]} */
  const [http, https, { createHash, randomBytes, randomInt }] = await Promise.all([load('http'), load('https'), load('crypto')]);
  const [TEXT, CLOSE, PING, PONG] = [1, 8, 9, 10];
  const ended = new Error('the connection has ended');

  return class {
    onopen = () => {};
    onclose = () => {};
    /** @type {(error: Error) => void} */
    onerror = () => {};
    /** @type {(event: { data: string }) => void} */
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
        if (accepted === accept && chosen === protocol) this.#receive(socket, head).then(end, end);
        else end();
      });
    }

    /** @param {AsyncIterable<Buffer>} socket @param {Buffer} bytes */
    async #receive(socket, bytes) {
      const chunks = socket[Symbol.asyncIterator]();
      /** @param {number} count */
      const take = async (count) => {
        if (bytes.length < count) {
          // The chunks of a large frame are joined once.
          const parts = [bytes];
          for (let length = bytes.length; length < count; ) {
            const { done, value } = await chunks.next();
            if (done) throw ended;
            parts.push(value);
            length += value.length;
          }
          bytes = Buffer.concat(parts);
        }
        const taken = bytes.subarray(0, count);
        bytes = bytes.subarray(count);
        return taken;
      };
      this.onopen();
      for (const message = []; ; ) {
        const [first, second] = await take(2);
        const length = second < 126 ? second : Number(`0x${(await take(second === 126 ? 2 : 8)).toString('hex')}`);
        const payload = await take(length);
        // A text, or 0: its continuation.
        if ((first & 0x7f) === (message.length > 0 ? 0 : TEXT) && second < 128) {
          message.push(payload);
          if (first >= 0x80) this.onmessage({ data: Buffer.concat(message.splice(0)).toString() });
        } else if (first === (0x80 | PING)) {
          this.#write(PONG, payload);
        } else if (first !== (0x80 | PONG)) {
          return this.close();
        }
      }
    }

    /** Frames of clients are masked, each with another key. @param {number} opcode @param {Buffer} payload */
    #write(opcode, payload) {
      const size = payload.length;
      // Unlike randomBytes, this function has a buffer.
      const key = randomInt(2 ** 32);
      const mask = [key >>> 24, key >>> 16, key >>> 8, key & 255];
      const long = size < 65_536 ? [126] : [127, 0, 0, 0, 0, size >> 24, size >> 16];
      const [length, ...longer] = size < 126 ? [size] : [...long, size >> 8, size];
      const head = [0x80 | opcode, 0x80 | length, ...longer, ...mask];
      const frame = Buffer.allocUnsafe(head.length + size);
      frame.set(head);
      for (let at = 0; at < size; at += 1) frame[head.length + at] = payload[at] ^ mask[at & 3];
      if (this.#socket?.writable) this.#socket.write(frame);
    }

    /** @param {string} text */
    send(text) {
      this.#write(TEXT, Buffer.from(text));
    }

    close() {
      if (!this.#socket) return this.#request.destroy();
      // 1000: nothing went wrong.
      this.#write(CLOSE, Buffer.from([3, 232]));
      return this.#socket.destroySoon();
    }
  };
}
