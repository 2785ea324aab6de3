// A node that says what a test wants: the server's side of a WebSocket (RFC 6455), and lines of JSON on it.

import assert from 'node:assert/strict';
import { createHash } from 'node:crypto';
import { createServer } from 'node:http';

/** How long a test waits for a step. */
const STEP_MS = 8_000;

/** What a node says to a new session. */
export const WELCOME = {
  session: '0000000000001122',
  epoch: 1,
  secret: '31'.repeat(32),
  last_request: 0,
  lineage: '9',
  cluster: '1',
  node: 'n1',
  nodes: [],
  limits: { in_flight_max: 1024, reads_max: 64, reconnect_timeout_ms: 60_000, beat_ms: 2_000 },
  verdict: 'fresh',
};

/** The bytes of a binary message with these lines, in which each `Uint8Array` is a raw value. */
export function rawLines(...lines) {
  const raws = [];
  const text = lines.map((line) => `${JSON.stringify(line, (_, part) => (part instanceof Uint8Array ? raws.push(part) && '<raw>' : part))}\n`).join('');
  return Buffer.concat(text.split('"<raw>"').flatMap((piece, at) => {
    if (at === raws.length) return [Buffer.from(piece)];
    const head = Buffer.alloc(5, 0xff);
    head.writeUInt32BE(raws[at].length, 1);
    return [Buffer.from(piece), head, raws[at]];
  }));
}

/** The lines of a client's message, with a `Uint8Array` for each raw value. */
export function linesOf(message) {
  const raws = [];
  let [text, rest] = ['', message];
  for (let start; (start = rest.indexOf(0xff)) >= 0; ) {
    const end = start + 5 + rest.readUInt32BE(start + 1);
    text += `${rest.subarray(0, start)}"<raw>"`;
    raws.push(new Uint8Array(rest.subarray(start + 5, end)));
    rest = rest.subarray(end);
  }
  return `${text}${rest}`.split('\n').filter(Boolean).map((line) => JSON.parse(line, (_, part) => (part === '<raw>' ? raws.shift() : part)));
}

/** Values that arrive one by one. */
export class Arrivals {
  #values = [];
  #waiting = [];

  push(value) {
    const next = this.#waiting.shift();
    if (next) next(value);
    else this.#values.push(value);
  }

  get length() {
    return this.#values.length;
  }

  async next(what, ms = STEP_MS) {
    if (this.#values.length > 0) return this.#values.shift();
    return new Promise((resolve, reject) => {
      const take = (value) => {
        clearTimeout(timer);
        resolve(value);
      };
      const timer = setTimeout(() => {
        this.#waiting.splice(this.#waiting.indexOf(take), 1);
        reject(new Error(`nothing has come: ${what}`));
      }, ms);
      this.#waiting.push(take);
    });
  }
}

export class FakeNode {
  connections = new Arrivals();
  /** Connections do not open before this is fulfilled. */
  opening;
  #server = createServer((_, response) => response.writeHead(404).end());
  #open = new Set();

  /** `serve` takes its connections; by default they are in `connections`. */
  static async start(serve) {
    const node = new FakeNode();
    node.serve = serve ?? ((link) => node.connections.push(link));
    node.#server.on('upgrade', (request, socket) => node.#accept(request, socket));
    await new Promise((resolve) => node.#server.listen(0, '127.0.0.1', resolve));
    node.url = `http://127.0.0.1:${node.#server.address().port}/`;
    return node;
  }

  async #accept(request, socket) {
    assert.equal(request.url, '/v1/ws');
    assert.equal(request.headers['sec-websocket-protocol'], 'quorate.json.1');
    const key = `${request.headers['sec-websocket-key']}258EAFA5-E914-47DA-95CA-C5AB0DC85B11`;
    const head = [
      'HTTP/1.1 101 Switching Protocols',
      'Upgrade: websocket',
      'Connection: Upgrade',
      `Sec-WebSocket-Accept: ${createHash('sha1').update(key).digest('base64')}`,
      'Sec-WebSocket-Protocol: quorate.json.1',
    ];
    this.#open.add(socket.on('error', () => {}));
    await this.opening;
    socket.write(`${head.join('\r\n')}\r\n\r\n`);
    this.serve(new FakeConnection(socket));
  }

  stop() {
    for (const socket of this.#open) socket.destroy();
    this.#server.close();
  }
}

class FakeConnection {
  /** Lines of the client without its pings, and what it has handled. */
  lines = new Arrivals();
  seen = new Arrivals();
  pongs = new Arrivals();
  keepalives = new Arrivals();
  ended = new Arrivals();
  /** A silent node answers no pings. */
  isSilent = false;
  #rest = Buffer.alloc(0);

  constructor(socket) {
    this.socket = socket.setNoDelay(true);
    socket.on('close', () => this.ended.push(true));
    socket.on('data', (bytes) => this.#receive(bytes));
  }

  #receive(bytes) {
    this.#rest = Buffer.concat([this.#rest, bytes]);
    for (;;) {
      const rest = this.#rest;
      if (rest.length < 6) return;
      assert.ok(rest[1] & 0x80, 'frames of clients are masked');
      const short = rest[1] & 0x7f;
      const at = short < 126 ? 2 : short === 126 ? 4 : 10;
      if (rest.length < at + 4) return;
      const length = short < 126 ? short : short === 126 ? rest.readUInt16BE(2) : Number(rest.readBigUInt64BE(2));
      if (rest.length < at + 4 + length) return;
      const mask = rest.subarray(at, at + 4);
      const payload = rest.subarray(at + 4, at + 4 + length).map((byte, place) => byte ^ mask[place & 3]);
      this.#rest = rest.subarray(at + 4 + length);
      this.#frame(rest[0], payload);
    }
  }

  #frame(first, payload) {
    if (first === 0x8a) this.pongs.push(payload.toString());
    if (first === 0x88) this.socket.end();
    if (first !== 0x81 && first !== 0x82) return;
    if (payload.toString() === '\n') this.keepalives.push(true);
    for (const line of linesOf(payload)) {
      if (line.seen) this.seen.push(line.seen);
      else if (line.r !== 0) this.lines.push(line);
      else if (line.read.query === 'session_info') this.send({ r: 0, reply: { index: '0.0', answer: { session: {} } } });
      else if (!this.isSilent) this.send({ r: 0, reply: { index: '0.0', age_ms: 0, stale: false, answer: 'pong' } });
    }
  }

  /** One text message with these lines. */
  send(...lines) {
    this.frame(0x81, lines.map((line) => `${typeof line === 'string' ? line : JSON.stringify(line)}\n`).join(''));
  }

  frame(first, text) {
    const payload = Buffer.from(text);
    const head = Buffer.alloc(payload.length < 126 ? 2 : payload.length < 65_536 ? 4 : 10);
    head[0] = first;
    head[1] = [payload.length, 126, 127][[2, 4, 10].indexOf(head.length)];
    if (head.length === 4) head.writeUInt16BE(payload.length, 2);
    if (head.length === 10) head.writeBigUInt64BE(BigInt(payload.length), 2);
    this.socket.write(Buffer.concat([head, payload]));
  }

  cut() {
    this.socket.destroy();
  }

  /** Answers the hello, and gives it. */
  async welcome(facts = {}) {
    const { hello } = await this.lines.next('a hello');
    this.send({ welcome: { ...WELCOME, ...facts } });
    return hello;
  }
}

/** The next event of this type. */
export const nextEvent = (session, type) => new Promise((resolve) => session.addEventListener(type, resolve, { once: true }));
