// Deltas, pieces, raw values, batches of lines and purged histories, against a node that says what the test wants.

import assert from 'node:assert/strict';
import { randomBytes } from 'node:crypto';
import { test } from 'node:test';
import { setImmediate as turn, setTimeout as pause } from 'node:timers/promises';

import { connect } from '../../../clients/javascript/quorate.mjs';
import { fromBase64, toBase64 } from '../../../clients/javascript/src/binary.mjs';
import { order } from '../../../clients/javascript/src/positions.mjs';
import { Arrivals, FakeNode, WELCOME, linesOf, nextEvent, rawLines } from '../fake_node.mjs';
import { isAfter } from '../positions.mjs';

const LONG = 'é'.repeat(100);

async function subscribed(t, options) {
  const node = await FakeNode.start();
  t.after(() => node.stop());
  const connecting = connect(node.url, options);
  const link = await node.connections.next('a connection');
  await link.welcome();
  const session = await connecting;
  t.after(() => session.close());
  const values = new Arrivals();
  session.on('a', (_, value) => values.push(value));
  await link.lines.next('a selection');
  link.send({ p: '1.0', events: { lineage: '9' } }, { ok: [1, 1, '1.0'] }, { p: '1.0', initial: { request: 1, bulk: 1 } });
  link.send({ item: { t: '1', path: 'a', type: 'json' }, version: '0.5', v: LONG }, { bulk_end: { count: 1 } });
  await values.next('the initial value');
  return { node, link, session, values };
}

test('deltas copy bytes of the stored value, and a missing base makes the client resume', async (t) => {
  const { node, link, values } = await subscribed(t);
  const event = (p, fields) => ({ p, last: true, t: '1', ...fields });
  const first = event('3.0', { d: [[0, 201], '😀"'], base: '0.5' });
  link.send(event('2.0', { v: 'passing', transient: true }), first, first, event('4.0', { d: ['"', [199, 7]], base: '3.0' }));
  for (const value of ['passing', `${LONG}😀`, 'é😀']) assert.equal(await values.next('a value'), value);
  link.send(event('5.0', { d: [[0, 8]], base: '4.1' }), event('6.0', { v: 1 }));
  const hello = await (await node.connections.next('a connection')).welcome({ last_request: 1 });
  assert.deepEqual([hello.resume.position, hello.features & 256, values.length], ['4.0', 0, 0]);
});

test('neither a slow download nor a slow upload counts as silence', async (t) => {
  const [down, up] = await Promise.all([subscribed(t), subscribed(t)]);
  down.link.isSilent = up.link.isSilent = true;
  const upload = up.session.transact([{ set: 'b', value: 'x'.repeat(300_000) }]);
  down.link.frame(0x81, '{"p":"2.0","t":"1","v":"');
  for (let piece = 0; piece < 24; piece += 1) {
    await pause(500);
    down.link.frame(0x81, 'x'.repeat(16_000));
  }
  down.link.send('"}');
  up.link.send({ ok: [2, 1, '2.0'] });
  assert.deepEqual([down.node.connections.length, up.node.connections.length], [0, 0]);
  await upload;
  assert.equal((await down.values.next('the value')).length, 24 * 16_000);
  assert.ok(down.link.keepalives.length >= 5);
});

test('a history says whether requested values were purged', async (t) => {
  const { link, session } = await subscribed(t);
  const cases = [[{}, '0.2', true], [{}, undefined, false], [{ from: '0.3' }, '0.2', false], [{ newestFirst: true, limit: 1 }, '0.2', false]];
  for (const [options, purged, incomplete] of cases) {
    const reading = session.history('a', options);
    const history = { type: 'json', values: [{ index: '0.5', wall_time_ms: 1, value: 1 }], purged_before: purged };
    link.send({ r: (await link.lines.next('a read')).r, reply: { index: '1.0', answer: { history } } });
    assert.equal((await reading).incomplete, incomplete);
  }
});

test('a session is renewed after a restore, at lower positions', async (t) => {
  const answers = [(link) => link.welcome({ last_request: 0 }), (link) => link.send({ refused: { code: 201, cluster: '1', lineage: '10' } })];
  for (const answer of answers) {
    const { node, link, session, values } = await subscribed(t, { token: 'fixed' });
    const renewed = nextEvent(session, 'sessionRenewed');
    link.cut();
    await answer(await node.connections.next('a resume'));
    const next = await node.connections.next('a new session');
    assert.deepEqual((await next.welcome({ session: '0000000000002233', lineage: '10' })).credentials, { token: 'fixed' });
    assert.equal((await next.lines.next('a selection')).n, 1);
    next.send({ p: '0.2', events: { lineage: '10' } }, { ok: [1, 1, '0.2'] }, { p: '0.2', initial: { request: 1, bulk: 0 } });
    assert.equal(await values.next('the removal'), undefined);
    next.send({ p: '0.3', sub: { t: '1', path: 'a', type: 'json' } }, { p: '0.3.1', t: '1', v: 7 });
    assert.equal(await values.next('a value'), 7);
    assert.equal((await renewed).previous, '0000000000001122');
  }
});

test('with jsonText, an older node fails only the reads of JSON values', async (t) => {
  const { link, session } = await subscribed(t, { jsonText: true });
  const read = async (answer) => {
    const reading = session.read('any');
    link.send({ r: (await link.lines.next('a read')).r, reply: { index: '1.0', answer } });
    return reading;
  };
  const parsed = { type: 'json', value: 1 };
  const answers = [{ rows: { rows: [parsed] } }, { history: { type: 'json', values: [parsed] } }, { time_series: { type: 'json', events: [parsed] } },
    { jobs: [parsed] }, { listed_jobs: [parsed] }, { response: { json: 1 } }];
  for (const answer of answers) await assert.rejects(read(answer), { code: 514, message: /too old/ });
  const rows = [{ type: 'json' }, { type: 'int64', value: 1 }];
  assert.deepEqual(await read({ rows: { rows } }), { rows });
  assert.deepEqual(await read({ usage: { json: [1] } }), { json: [1] });
});

const RAW = { features: 4096 };
const base64 = (bytes) => Buffer.from(bytes).toString('base64');
const concat = (...parts) => new Uint8Array(Buffer.concat(parts));
/** Random bytes, with a line feed and 0xFF at both ends. */
const noise = (length) => concat(Uint8Array.of(255, 10), randomBytes(length - 4), Uint8Array.of(255, 10));

/** A session on sockets like those of a browser. `next` welcomes its next connection. */
async function mocked(t, welcome = RAW, options = {}) {
  const sockets = new Arrivals();
  class WebSocket {
    lines = new Arrivals();
    messages = [];

    constructor() {
      sockets.push(this);
    }

    send(data) {
      this.messages.push(data);
      for (const line of linesOf(Buffer.from(data))) {
        if (line.goodbye) queueMicrotask(() => this.say({ close: { code: 0 } }));
        else if (line.r === 0) queueMicrotask(() => this.say({ r: 0, reply: { answer: 'pong' } }));
        else if (!line.seen && !line.acked_below) this.lines.push(line);
      }
    }

    deliver(bytes) {
      assert.equal(this.binaryType, 'arraybuffer');
      this.onmessage({ data: new Uint8Array(bytes).buffer });
    }

    say(...lines) {
      const bytes = rawLines(...lines);
      if (this.isBinary) this.deliver(bytes);
      else this.onmessage({ data: bytes.toString() });
    }

    close() {}
  }
  const next = async (facts) => {
    const socket = await sockets.next('a socket');
    socket.onopen();
    assert.equal((await socket.lines.next('a hello')).hello.features & 4096, 4096);
    socket.isBinary = facts.features === RAW.features;
    socket.say({ welcome: { ...WELCOME, ...facts } });
    return socket;
  };
  const [session, socket] = await Promise.all([connect('http://127.0.0.1:1', { WebSocket, renewSession: false, ...options }), next(welcome)]);
  t.after(() => session.close());
  return { session, socket, next };
}

/** As `mocked`, with a subscription to one binary topic whose first value is `v`. */
async function withBinaryTopic(t, v) {
  const { session, socket, next } = await mocked(t);
  const values = new Arrivals();
  session.on('a', (_, value) => values.push(value));
  await socket.lines.next('a selection');
  socket.say({ p: '1.0', events: { lineage: '9' } }, { ok: [1, 1, '1.0'] }, { p: '1.0', initial: { request: 1, bulk: 1 } });
  socket.say({ item: { t: '1', path: 'a', type: 'binary' }, version: '0.5', v }, { bulk_end: { count: 1 } });
  return { session, socket, next, values, first: await values.next('the first value') };
}

const eventAt = (entry, fields) => ({ p: `${entry}.0`, last: true, t: '1', ...fields });

test('binary messages can be cut at any byte, and at all of them', async (t) => {
  const { session, socket } = await withBinaryTopic(t, noise(200));
  const events = [];
  session.on('a', (_, value, { headers, initial }) => initial || events.push([value, headers]));
  await socket.lines.next('a selection');
  socket.say({ ok: [2, 1, '1.0'] }, { p: '1.0', initial: { request: 2, bulk: 0 } });
  const [value, left, right, h] = [noise(300), noise(10), new Uint8Array(0), { é: '😀' }];
  let entry = 1_000;
  const message = () => rawLines(
    eventAt((entry += 1), { h, v: value }),
    eventAt((entry += 1), { h, d: [left, [5, 200], right, base64(left)], base: `${entry - 1}.0` }),
    eventAt((entry += 1), { h, v: base64(left) }),
  );
  const expected = [value, concat(left, value.subarray(5, 205), left), left].map((bytes) => [bytes, h]);
  for (let cut = 0; cut <= message().length; cut += 1) {
    const bytes = message();
    for (const piece of [bytes.subarray(0, cut), bytes.subarray(cut)]) socket.deliver(piece);
    assert.deepEqual(events.splice(0), expected, `cut at ${cut}`);
  }
  for (const byte of message()) socket.deliver([byte]);
  socket.say(eventAt(entry + 1, { v: null }));
  assert.deepEqual(events, [...expected, [null, undefined]]);
});

test('a socket class that ignores binaryType ends the session, instead of losing the message', async (t) => {
  const { session, socket } = await mocked(t);
  const failure = assert.rejects(session.publish('a', 1, { timeout: 2_000 }), { code: 103, message: /binaryType/ });
  socket.onmessage({ data: new Blob([rawLines(eventAt(2, { v: noise(2_000) }))]) });
  await failure;
});

test('connect names the remedy for a socket class that ignores binaryType', async () => {
  class WebSocket {
    constructor() {
      queueMicrotask(() => this.onopen());
    }

    send() {
      this.onmessage({ data: new Blob([rawLines({ welcome: { ...WELCOME, ...RAW } })]) });
    }

    close() {}
  }
  await assert.rejects(connect('http://127.0.0.1:1', { WebSocket, connectTimeout: 2_000 }), { code: 103, message: /binaryType/ });
});

test('a program that changes a received array does not change the base of the next delta', async (t) => {
  const start = noise(2_000);
  for (const v of [start, base64(start)]) {
    const { socket, values, first } = await withBinaryTopic(t, v);
    first.fill(0);
    socket.say(eventAt(2, { v: noise(2_000), transient: true }), eventAt(3, { d: [[0, 1_500], 'AP8='], base: '0.5' }));
    await values.next('the transient value');
    const second = concat(start.subarray(0, 1_500), Uint8Array.of(0, 255));
    const received = await values.next('a value');
    assert.deepEqual(received, second);
    received.fill(0);
    socket.say(eventAt(4, { d: [[1, 1_501]], base: '3.0' }));
    assert.deepEqual(await values.next('a value'), second.slice(1));
  }
});

test('a base serves the deltas of nodes with and without raw values', async (t) => {
  const start = noise(3_000);
  const { socket, next, values } = await withBinaryTopic(t, start);
  socket.onclose();
  const older = await next({ last_request: 1 });
  older.say(eventAt(2, { d: [[0, 2_001], 'AP8="'], base: '0.5' }));
  const second = concat(start.subarray(0, 1_500), Uint8Array.of(0, 255));
  assert.deepEqual(await values.next('a value'), second);
  older.onclose();
  const newer = await next({ ...RAW, last_request: 1 });
  newer.say(eventAt(3, { d: [[2, 1_500]], base: '2.0' }));
  assert.deepEqual(await values.next('a value'), second.slice(2));
  newer.say(eventAt(4, { d: [[1, 1_500]], base: '3.0' }));
  await next({ ...RAW, last_request: 1 });
  assert.equal(values.length, 0, 'a delta beyond its base makes the client resume');
});

test('a command keeps the bytes of its call, and is sent again as base64 to a node without raw values', async (t) => {
  const { session, socket, next } = await mocked(t);
  const [large, other, small] = [noise(1_024), noise(70_000), noise(1_023)];
  const given = [Buffer.from(large), other.slice(), small.slice()];
  const writing = session.transact([{ set: 'a', value: given[0] }, { set: 'b', value: given[1].buffer }, { set: 'c', value: given[2] }]);
  for (const bytes of given) bytes.fill(0);
  const valuesOn = async ({ lines }) => (await lines.next('the command')).command.transact.steps.map(({ action }) => action.set.value.binary);
  assert.deepEqual(await valuesOn(socket), [large, other, base64(small)]);
  socket.onclose();
  const older = await next({});
  assert.deepEqual(await valuesOn(older), [large, other, small].map(base64));
  assert.ok(older.messages.every((message) => typeof message === 'string'));
  older.onclose();
  const newer = await next(RAW);
  assert.deepEqual(await valuesOn(newer), [large, other, base64(small)]);
  newer.say({ ok: [1, 1, '2.0'] });
  await writing;
});

test('a message must fit as base64 too', async (t) => {
  const { session } = await mocked(t);
  await assert.rejects(session.set('a', new Uint8Array(2 ** 20 + 1)), { code: 308 });
  await assert.rejects(session.transact(['a', 'b'].map((set) => ({ set, value: new Uint8Array(800_000) }))), { code: 308 });
});

test('a request to many sessions keeps the bytes of its call', async (t) => {
  const { session, socket } = await mocked(t);
  const [value, reply] = [noise(2_000), noise(3_000)];
  const given = value.slice();
  const asking = session.requestAll('all', 'a', given);
  given.fill(0);
  socket.say({ r: (await socket.lines.next('a read')).r, reply: { index: '1.0', answer: { recipients: { sessions: ['1'] } } } });
  const { r, read } = await socket.lines.next('a request');
  assert.deepEqual(read.query.request.value, { binary: value });
  socket.say({ r, reply: { index: '1.0', answer: { response: { binary: reply } } } });
  assert.deepEqual(await asking, [{ session: '1', value: reply }]);
});

test('`fetch` gives raw values as arrays, and `read` as the base64 of the protocol', async (t) => {
  const { session, socket } = await mocked(t);
  const rows = [{ path: 'a', type: 'binary', value: noise(2_000) }, { path: 'b', type: 'json', value: { 2: 'x', 1: [0] } }, { path: 'c', type: 'binary', value: noise(1_024) }];
  const answered = async (reading) => {
    socket.say({ r: (await socket.lines.next('a read')).r, reply: { index: '1.0', answer: { rows: { rows } } } });
    return reading;
  };
  assert.deepEqual(await answered(session.fetch('?.*')), rows);
  const texts = rows.map((row) => (row.type === 'binary' ? { ...row, value: base64(row.value) } : row));
  assert.deepEqual(await answered(session.read({ fetch: { selector: '?.*', values: 0 } })), { rows: texts });
});

test('commands and answers of one turn share messages of at most 16 KiB', async (t) => {
  const { session, socket } = await mocked(t);
  const writing = Promise.all(Array.from({ length: 500 }, (_, number) => session.set('prices/gold', number)));
  await turn();
  const lengths = socket.messages.filter((message) => message.includes('set_topic')).map(({ length }) => length);
  assert.ok(lengths.length === 4 && Math.max(...lengths) <= 16 * 1024, `${lengths}`);
  for (let number = 0; number < 500; number += 1) assert.equal((await socket.lines.next('a command')).command.set_topic.value.json, number);
  socket.say({ ok: [1, 500, '2.0'] });
  await writing;
  await session.handleSessionRequests('echo', async (value) => value);
  socket.say(...Array.from({ length: 64 }, (_, call) => ({ call, asked: { request: { path: 'echo', value: { json: call } } } })));
  await turn();
  assert.deepEqual(socket.messages.map((message) => message.split('"call"').length - 1).filter(Boolean), [64]);
});

test('the socket for Node.js carries raw values of all frame sizes', async (t) => {
  const node = await FakeNode.start();
  t.after(() => node.stop());
  const connecting = connect(node.url);
  const link = await node.connections.next('a connection');
  await link.welcome(RAW);
  const session = await connecting;
  t.after(() => session.close());
  await session.handleSessionRequests('echo', (value) => value);
  for (const call of [1_024, 1_025, 1_026, 1_027, 65_400, 65_536, 900_000, 2 ** 20]) {
    const value = { binary: noise(call) };
    const bytes = rawLines({ call, asked: { request: { path: 'echo', value } } });
    link.frame(0x02, bytes.subarray(0, 100));
    link.frame(0x80, bytes.subarray(100, 1_000));
    link.frame(0x82, bytes.subarray(1_000));
    assert.deepEqual(await link.lines.next('an answer'), { call, answer: { value } });
  }
});

test('base64 is the same with and without Buffer', (t) => {
  const values = [0, 1, 2, 3, 8_192, 20_000].map((length) => new Uint8Array(randomBytes(length + 1)).subarray(1));
  const expected = values.map((bytes) => [base64(bytes), bytes]);
  const converted = () => values.map((bytes) => [toBase64(bytes), fromBase64(toBase64(bytes))]);
  assert.deepEqual(converted(), expected);
  const hidden = t.mock.getter(globalThis, 'Buffer', () => undefined);
  const inBrowser = converted();
  hidden.mock.restore();
  assert.deepEqual(inBrowser, expected);
});

test('positions are ordered by their numbers', () => {
  const numbers = [0, 1, 9, 10, 19, 100];
  const positions = numbers.flatMap((entry) => numbers.flatMap((command) => ['', '.1', '.10', '.9'].map((part) => `${entry}.${command}${part}`)));
  for (const left of positions) {
    assert.ok(order(undefined, left) < 0);
    for (const right of positions) assert.equal(Math.sign(order(left, right)), isAfter(left, right) - isAfter(right, left), `${left}, ${right}`);
  }
});
