// The JavaScript client against a node that is written here: no server is needed.

import assert from 'node:assert/strict';
import { readFileSync, readdirSync } from 'node:fs';
import { createServer } from 'node:http';
import { describe, test } from 'node:test';
import { gzipSync } from 'node:zlib';

import { connect } from '../../clients/javascript/quorate.mjs';
import { Arrivals, FakeNode, WELCOME } from './fake_node.mjs';

const CLIENT = new URL('../../clients/javascript/quorate.mjs', import.meta.url);
const SELECTOR_CASES = new URL('../language/selector_cases/', import.meta.url);

/** Runs a test with a session on a node. */
async function withSession(run, options = {}) {
  const node = await FakeNode.start();
  const connecting = connect(node.url, options);
  const link = await node.connections.next('a connection');
  const hello = await link.welcome();
  const session = await connecting;
  try {
    await run(session, link, { hello, node });
  } finally {
    node.stop();
    await session.close();
  }
}

/** Answers a selection, whose initial values are these items. */
async function select(link, ...items) {
  const { n, command } = await link.lines.next('a selection');
  const bulk = items.length > 0 ? n : 0;
  const end = bulk ? [{ bulk_end: { count: items.length } }] : [];
  if (n === 1) link.send({ p: '1.0', events: { lineage: '9' } });
  link.send({ ok: [n, 1, `${n}.0`] }, { p: `${n}.0`, initial: { request: n, bulk } }, ...items, ...end);
  return command.select;
}

const item = (t, path, v, type = 'json') => ({ item: { t, path, type }, version: '0.5', v });

async function take(events, count) {
  const taken = [];
  while (taken.length < count) {
    const { value } = await events.next();
    if (!['initial', 'subscribed'].includes(value.type)) taken.push(value);
  }
  return taken;
}

/** Waits until something holds; it mostly does at once. */
async function until(holds) {
  for (let tries = 0; !holds(); tries += 1) {
    assert.ok(tries < 400, `${holds}`);
    await new Promise((resolve) => setTimeout(resolve, 5));
  }
}

/** Runs a test after an update of `a` was refused because the roles have changed, and a later `change` has got `answer`. */
const withRefusedUpdate = (change, answer, run) =>
  withSession(async (session, link) => {
    const update = session.set('a', 1).catch((error) => error);
    const changed = change(session);
    await link.lines.next('the update');
    await link.lines.next('the later change');
    link.send({ n: 1, index: '3.0', refused: { code: 203, text: 'refused' } }, { n: 2, index: '4.0', ...answer });
    await changed;
    await run(session, link, update);
  });

describe('client', { concurrency: true }, () => {
  test('it is small', () => {
    // Every page of an application loads the client. On a slow mobile link of 1.6 Mbit/s, this limit takes a quarter of a second.
    const compressed = gzipSync(readFileSync(CLIENT), { level: 9 }).length;
    assert.ok(compressed <= 50_000, `${compressed} bytes`);
  });

  test('a batch is whole across a reconnection, a reset and the end of the session', () =>
    withSession(async (session, first, { node }) => {
      const batches = session.batches();
      const next = async () => (await batches.next()).value.filter(({ type }) => type !== 'subscribed').map((event) => event.value ?? event.type);
      await Promise.all([session.select('?.*'), select(first, item('1', 'a', 1), item('2', 'b', 1))]);
      assert.deepEqual(await next(), [1, 1, 'initial']);
      first.send({ p: '2.0', t: '1', v: 2 });
      while ((await first.seen.next('a confirmation')) !== '2.0');
      first.cut();
      const link = await node.connections.next('another connection');
      await link.welcome({ last_request: 1, verdict: { continuous: { position: '1.0' } } });
      link.send({ p: '1.0', events: { lineage: '9' } }, { p: '2.0', t: '1', v: 2 }, { p: '2.0.1', t: '2', v: 2, last: true });
      assert.deepEqual(await next(), [2, 'disconnected', 'reconnected', 'continuous', 2]);
      // The last events of these commands are not selected.
      link.send({ p: '3.0', t: '1', v: 3 }, { p: '3.0.1', t: '2', v: 3 }, { p: '3.1', t: '1', v: 4 }, { p: '3.9', progress: true });
      assert.deepEqual([await next(), await next()], [[3, 3], [4]]);
      link.send({ p: '5.0', t: '1', v: 5 }, { p: '9.0', reset: { reason: 'purged', lineage: '9' } });
      link.send({ p: '9.0', initial: { request: 0, bulk: 2 } }, item('1', 'a', 9), { bulk_end: { count: 1 } });
      assert.deepEqual(await next(), [5, 'reset', 9, 'initial']);
      link.send({ p: '10.0', t: '1', v: 10 }, { close: { code: 221 } });
      assert.deepEqual(await next(), ['closed']);
      assert.ok((await batches.next()).done);
    }));

  test('a socket that reports its close as an error is closed once', async () => {
    let [sockets, closes] = [0, 0];
    class WebSocket {
      constructor() {
        sockets += 1;
        setTimeout(() => this.onerror({}));
      }

      close() {
        closes += 1;
        if (closes < 1_000) this.onerror({});
      }
    }
    await assert.rejects(connect('http://127.0.0.1:1', { WebSocket, connectTimeout: 200 }), { name: 'Unreachable' });
    assert.ok(closes > 0 && closes <= sockets, `${closes} of ${sockets}`);
  });

  test('credentials are those of the options', async () => {
    const password = { password: { principal: 'ann', password: 'x' } };
    for (const [options, expected] of [
      [{}, undefined],
      [{ principal: 'ann', password: 'x' }, password],
      [{ token: '00ff' }, { token: '00ff' }],
    ]) {
      await withSession(async (_, __, { hello }) => assert.deepEqual(hello.credentials, expected), options);
    }
    const options = { ticket: 'once', reconnectTimeout: 5_000, properties: { Room: 'attic' } };
    await withSession(async (_, __, { hello }) => {
      const { credentials, reconnect_timeout_ms: timeout, properties } = hello;
      assert.deepEqual([credentials, timeout, properties], [{ ticket: 'once' }, 5_000, { Room: 'attic' }]);
    }, options);
  });

  test('wrong credentials are final, a node that is not ready is not', async () => {
    const node = await FakeNode.start();
    const connecting = connect([node.url], { principal: 'ann', password: 'wrong' });
    const first = await node.connections.next('a connection');
    await first.lines.next('a hello');
    first.send({ refused: { code: 504, text: 'not ready' } });
    const second = await node.connections.next('another one');
    await second.lines.next('a hello');
    second.send({ refused: { code: 402, text: 'the principal or the password is wrong (402)' } });
    await assert.rejects(connecting, { name: 'BadCredentials', code: 402, message: /password is wrong/ });
    node.stop();
    await assert.rejects(connect(node.url, { connectTimeout: 200 }), { name: 'Unreachable', message: /ECONNREFUSED/ });
  });

  test('a plain address of a port with TLS fails at once', async (t) => {
    const server = createServer((_, response) => response.writeHead(400, { 'Quorate-Error': 'tls-required', Connection: 'close' }).end());
    await new Promise((resolve) => server.listen(0, '127.0.0.1', resolve));
    t.after(() => server.close());
    await assert.rejects(connect(`http://127.0.0.1:${server.address().port}`), { name: 'TlsRequired', message: /use https:/ });
  });

  test('a ticket callback replaces tickets that are lost with their node', async () => {
    const [node, shown] = [await FakeNode.start(), []];
    let calls = 0;
    const ticket = async () => {
      calls += 1;
      if (calls === 2) throw new Error('the backend has lost its node too');
      return `ticket ${calls}`;
    };
    const connecting = connect(node.url, { ticket });
    const next = () => node.connections.next('a connection');
    for (const code of [504, undefined, 402, 503]) {
      const link = await next();
      if (!code) continue;
      shown.push((await link.lines.next('a hello')).hello.credentials.ticket);
      link.send({ refused: { code, text: 'refused' } });
    }
    shown.push((await (await next()).welcome()).credentials.ticket);
    const session = await connecting;
    assert.deepEqual(shown, ['ticket 1', 'ticket 3', 'ticket 4', 'ticket 4']);
    node.stop();
    await session.close();

    const refusing = await FakeNode.start((link) => link.send({ refused: { code: 402, text: 'not valid' } }));
    await assert.rejects(connect(refusing.url, { ticket }), { code: 402 });
    assert.equal(calls, 7);
    refusing.stop();
  });

  test("the manual's event stream continues with a new ticket", async () => {
    const manual = readFileSync(new URL('../../docs/clients/server-sent-events.md', import.meta.url), 'utf8');
    const [code] = manual.match(/^async function listen\([^]*?^\}$/m);
    const sources = new Arrivals();
    class EventSource extends EventTarget {
      constructor(url) {
        super();
        this.query = new URL(url).searchParams;
        sources.push(this);
      }

      close() {
        this.readyState = 2;
      }

      emit(type, data, lastEventId = '') {
        this.dispatchEvent(Object.assign(new Event(type), { data: JSON.stringify(data), lastEventId }));
      }
    }
    const listen = new Function('EventSource', 'setTimeout', `return ${code}`)(EventSource, (run) => setTimeout(run));
    const values = [];
    let tickets = 0;
    listen('http://node', '?prices//', async () => `t${++tickets}`, { value: (value) => values.push(value) });
    const first = await sources.next('a stream');
    first.emit('value', 1, '9:78.3');
    first.emit('parked', { code: 504 });
    const second = await sources.next('a stream after the issuer has failed');
    second.close();
    second.emit('error');
    const { query } = await sources.next('a stream after a refusal');
    assert.deepEqual([first.readyState, values, query.get('ticket'), query.get('after')], [2, [1], 't3', '9:78.3']);
  });

  test('a ticket is given to the next node if the first is down', async () => {
    const [down, node] = [await FakeNode.start((link) => link.cut()), await FakeNode.start((link) => link.welcome())];
    const session = await connect([down.url, node.url], { ticket: 'once' });
    assert.equal(session.id, WELCOME.session);
    for (const each of [down, node]) each.stop();
    await session.close();
  });

  test('a client with encrypted addresses learns no plain ones', async () => {
    const nodes = ['http://b.example', 'https://c.example'].map((address) => ({ name: '', address }));
    const refusal = JSON.stringify({ refused: { code: 504, text: 'not ready', nodes } });
    const tried = new Set();
    class Refusing {
      constructor(url) {
        tried.add(url);
        queueMicrotask(() => this.onopen());
      }

      send() {
        queueMicrotask(() => this.onmessage({ data: `${refusal}\n` }));
      }

      close() {}
    }
    for (const [given, expected] of [
      ['https://a.example', ['wss://a.example/v1/ws', 'wss://c.example/v1/ws']],
      ['http://a.example', ['ws://a.example/v1/ws', 'ws://b.example/v1/ws', 'wss://c.example/v1/ws']],
    ]) {
      tried.clear();
      await assert.rejects(connect(given, { WebSocket: Refusing, connectTimeout: 500 }), ({ name, cause }) =>
        name === 'Unreachable' && cause.code === JSON.parse(refusal).refused.code);
      assert.deepEqual([...tried].sort(), expected);
    }
  });

  test('values keep their types in both directions', () =>
    withSession(async (session, link) => {
      const events = session.events();
      const selected = session.select('?.*//');
      const values = [
        ['json', { a: [1, null] }, { a: [1, null] }],
        ['string', 'x', 'x'],
        ['int64', 5, 5],
        ['int64', '9007199254740993', 9007199254740993n],
        ['double', 1.5, 1.5],
        ['double', 'NaN', NaN],
        ['double', '-Infinity', -Infinity],
        ['binary', 'AP9h', Uint8Array.of(0, 255, 97)],
        ['string', null, null],
      ];
      await select(link, ...values.map(([type, written], at) => item(`${at}`, `t/${at}`, written, type)));
      await selected;
      const received = await take(events, values.length);
      assert.deepEqual(received.map((event) => event.value), values.map(([, , value]) => value));
      assert.ok(received.every((event) => event.initial && event.version === '0.5'));
      for (const [type, written, value] of [...values, ['double', -0, -0]]) {
        const set = session.set('a', value, { type, create: false });
        const { n, command } = await link.lines.next('an update');
        assert.deepEqual(command.set_topic, { path: 'a', constraint: [], value: { [type]: written } });
        link.send({ n, index: '5.1', unchanged: true });
        assert.deepEqual(await set, { version: undefined, created: false });
      }
    }));

  test('a topic is added where there is none, with the constraint of the options', () =>
    withSession(async (session, link) => {
      const set = session.set('a', 7n, { properties: { CONFLATION: 'off' } });
      const update = { path: 'a', constraint: [], value: { int64: 7 }, add: { properties: { CONFLATION: 'off' } } };
      assert.deepEqual(await link.lines.next('an update'), { n: 1, command: { set_topic: update } });
      link.send({ n: 1, index: '5.1', reply: { topic: { topic: '7', created: true } } });
      assert.deepEqual(await set, { version: '5.1', created: true });

      const late = session.set('a', 8, { ifVersion: '5.1' });
      const { constraint: expected } = (await link.lines.next('an update')).command.set_topic;
      assert.deepEqual(expected, [{ version: { version: '5.1' } }]);
      link.send({ n: 2, index: '5.2', refused: { code: 306, text: 'the constraint is not satisfied (306)' } });
      await assert.rejects(late, { name: 'UnsatisfiedConstraint', code: 306, path: 'a', message: /^a: / });
      const missing = session.set('a', 8, { ifMissing: true });
      const { constraint, add } = (await link.lines.next('an update')).command.set_topic;
      assert.deepEqual([constraint, add], [['no_topic'], {}]);
      link.send({ n: 3, index: '5.3', reply: { topic: { topic: '7', created: true } } });
      assert.equal((await missing).created, true);
    }));

  test('commands are carried out in the order in which the program gives them', () =>
    withSession(async (session, link) => {
      const next = async () => {
        const { n, command } = await link.lines.next('a command');
        const [[name, { path, selector, value, from }]] = Object.entries(command);
        return [n, name, path ?? selector, value?.json ?? from];
      };
      const refuse = (n) => link.send({ n, index: `${n}.0`, refused: { code: 203 } });
      /** What was sent before has arrived. */
      const arrived = async () => {
        const reading = session.read('session_info');
        const { r } = await link.lines.next('a read, and nothing before it');
        link.send({ r, reply: { index: '1.0', answer: { session: {} } } });
        await reading;
      };
      // The roles have changed, and the program learns nothing of the refusals.
      const first = [session.set('a', 3), session.set('a', 4)];
      assert.deepEqual([await next(), await next()], [[1, 'set_topic', 'a', 3], [2, 'set_topic', 'a', 4]]);
      refuse(1);
      await arrived();
      first.push(session.set('b', 5));
      await arrived();
      refuse(2);
      assert.deepEqual([await next(), await next(), await next()], [[3, 'set_topic', 'a', 3], [4, 'set_topic', 'a', 4], [5, 'set_topic', 'b', 5]]);
      link.send({ ok: [3, 3, '6.0'] });
      await Promise.all(first);

      // A removal has several parts.
      const second = [session.remove('?a//'), session.set('a', 6)];
      assert.deepEqual(await next(), [6, 'remove_topics', '?a//', undefined]);
      await arrived();
      link.send({ n: 6, index: '10.0', reply: { removed: { count: 1_000, next: 'a/5' } } });
      assert.deepEqual(await next(), [7, 'remove_topics', '?a//', 'a/5']);
      await arrived();
      link.send({ n: 7, index: '11.0', reply: { removed: { count: 1 } } });
      assert.deepEqual(await next(), [8, 'set_topic', 'a', 6]);
      link.send({ ok: [8, 1, '12.0'] });
      assert.equal((await Promise.all(second))[0], 1_001);
    }));

  test('an update is not sent again after a later command that was carried out', async () => {
    const cases = [
      [(session) => session.set('a', 2), {}],
      [(session) => session.set('a', 2), { unchanged: true }],
      [(session) => session.remove('?b//'), { reply: { removed: { count: 0 } } }],
      [(session) => session.add('b'), { reply: { topic: { topic: '7', created: true } } }],
    ];
    for (const [change, answer] of cases) {
      await withRefusedUpdate(change, answer, async (session, link, update) => {
        session.add('z').catch(() => {});
        assert.equal((await link.lines.next('a command')).command.add_topic?.path, 'z');
        assert.equal((await update).code, 203);
      });
    }
  });

  test('an update is sent again after a later command that was refused', () => {
    const change = (session) => session.set('a', 2, { create: false }).catch(() => {});
    return withRefusedUpdate(change, { refused: { code: 301 } }, async (_, link, update) => {
      const { n, command } = await link.lines.next('the update');
      assert.deepEqual(command.set_topic.value, { json: 1 });
      link.send({ ok: [n, 1, '9.0'] });
      assert.equal((await update).version, '9.0');
    });
  });

  test('a mistake throws before anything is sent', () =>
    withSession(async (session, link) => {
      const lock = Promise.resolve({ name: 'a', sequence: '1.0' });
      const options = [
        { if_version: '1.0' }, { lock: undefined }, { lock }, { condition: undefined }, { condition: { all: [{ lock }] } },
        { condition: { less: NaN } }, { timeout: '5' }, { create: 'no' }, { type: 'text' }, { type: 'binary' }, { type: 'string' }, lock, 5,
      ];
      const values = [undefined, NaN, { a: [Infinity] }, [undefined], { a: () => {} }, new Map([[1, 2]]), lock, { a: 1n }, new Date(NaN), 2n ** 63n];
      const calls = [
        ...options.map((given) => () => session.set('a', 1, given)),
        ...values.flatMap((value) => ['set', 'publish', 'append', 'setWill'].map((name) => () => session[name]('a', value))),
        () => session.set('a', 1.5, { type: 'int64' }),
        () => session.set('a', '1', { type: 'double' }),
        () => session.transact([{ set: 'a', value: NaN }]),
        () => session.transact([{ remove: 'a', lock }]),
        () => session.patch('a', { op: 'remove', path: '/a' }),
        () => session.patch('a', [{ op: 'add', path: '/a', value: NaN }]),
        () => session.append('a', 1, { time: new Date(NaN) }),
        () => session.request('a', NaN),
        () => session.requestAll('all', 'a', NaN),
        () => session.handleRequests('a'),
        () => session.get(undefined),
        () => session.fetch('a', { read: 'stale' }),
        () => session.sessionInfo('" or all'),
        () => session.exclusiveWriter('a', { timeout: 1 }),
        () => connect('http://127.0.0.1:1', { renew: true }),
      ];
      for (const [at, call] of calls.entries()) await assert.rejects(call(), TypeError, `${at}: ${call}`);
      assert.throws(() => session.on('a', () => {}, { scope: 'a' }), TypeError);
      for (const [selector, meant] of [['a/#', '?a//'], ['a.b/+/c', '?a\\.b/.*/c'], ['#', '?.*//'], ['a/*', '?a/.*']]) {
        const isExplained = ({ code, message }) => code === 309 && message.includes(`'${meant}'`);
        assert.throws(() => session.on(selector, () => {}), isExplained);
        for (const name of ['select', 'fetch', 'remove']) await assert.rejects(session[name](selector), isExplained);
      }
      session.select('>a/#').catch(() => {});
      assert.deepEqual(await link.lines.next('the first command'), { n: 1, command: { select: { scope: '', selector: '>a/#', select: true } } });
    }));

  test('handlers receive the topics of their selectors, also those that were there before', () =>
    withSession(async (session, link) => {
      const calls = [];
      const note = (name) => (path, value) => calls.push(`${name} ${path} ${JSON.stringify(value)}`);
      session.on('?prices//', note('all'));
      assert.deepEqual(await select(link, item('1', 'prices/gold', 1), item('2', 'prices/tin', 2)), {
        scope: 'on-1',
        selector: '?prices//',
        select: true,
      });
      await until(() => calls.length === 2);
      const off = session.on('prices/gold', note('gold'));
      await select(link);
      await until(() => calls.length === 3);
      link.send({ p: '7.0', last: true, t: '1', v: 3 }, { p: '8.0', last: true, unsub: { t: '2', reason: 'removed' } });
      await until(() => calls.length === 6);
      off();
      const { command } = await link.lines.next('a deselection');
      assert.deepEqual(command.select, { scope: 'on-2', selector: '?.*//', select: false });
      link.send({ p: '9.0', last: true, t: '1', v: 4 });
      await until(() => calls.length === 7);
      assert.deepEqual(calls, [
        'all prices/gold 1',
        'all prices/tin 2',
        'gold prices/gold 1',
        'all prices/gold 3',
        'gold prices/gold 3',
        'all prices/tin undefined',
        'all prices/gold 4',
      ]);
    }));

  test('a handler that another one adds receives each value once', () =>
    withSession(async (session, link) => {
      const received = [];
      session.on('?a//', (path, value) => {
        if (value === 2) session.on(path, (_, next) => received.push(next));
      });
      await select(link, item('1', 'a', 1));
      const event = (v) => ({ p: `${v + 5}.0`, last: true, t: '1', v });
      // It begins with the newest value of this message.
      link.send(event(2), event(3));
      await select(link);
      link.send(event(4));
      await until(() => received.includes(4));
      assert.deepEqual(received, [3, 4]);
    }));

  test('after a reset, handlers learn of topics that have been removed meanwhile', () =>
    withSession(async (session, link) => {
      const calls = [];
      session.on('?a//', (path, value, event) => calls.push([path, value, event.reason]));
      await select(link, item('1', 'a/1', 1), item('2', 'a/2', 2));
      link.send(
        { p: '9.0', reset: { reason: 'purged', lineage: '9' } },
        { p: '9.0', initial: { request: 0, bulk: 1 } },
        item('2', 'a/2', 3),
        { bulk_end: { count: 1 } },
      );
      await until(() => calls.length === 4);
      assert.deepEqual(calls.slice(2), [['a/2', 3, undefined], ['a/1', undefined, 'reset']]);
    }));

  test('after a reset, handlers learn of topics that have no value any more', () =>
    withSession(async (session, link) => {
      const calls = [];
      session.on('?a//', (path, value) => calls.push([path, value]));
      await select(link, item('1', 'a', 1));
      const { v, ...without } = item('2', 'a');
      const reset = { p: '9.0', reset: { reason: 'purged', lineage: '9' } };
      link.send(reset, { p: '9.0', initial: { request: 0, bulk: 1 } }, without, { bulk_end: { count: 1 } });
      await until(() => calls.length === 2);
      link.send({ p: '10.0', last: true, t: '2', v: 5 });
      await until(() => calls.length === 3);
      assert.deepEqual(calls, [['a', 1], ['a', undefined], ['a', 5]]);
    }));

  test('a selection that is refused is reported', () =>
    withSession(async (session, link) => {
      const refused = new Promise((resolve) => session.on('?a//', () => {}, resolve));
      await link.lines.next('a selection');
      link.send({ n: 1, index: '0.0', refused: { code: 401, text: 'permission denied (401)' } });
      assert.equal((await refused).name, 'PermissionDenied');
      assert.throws(() => session.on('?(?=a)[//', () => {}), { name: 'InvalidSelector', code: 309 });
    }));

  test('a subscription reports the end of its session, before or after it was made', () =>
    withSession(async (session, link) => {
      const subscribe = () => new Promise((resolve) => session.on('a', () => {}, resolve));
      const pending = subscribe();
      await link.lines.next('a selection');
      link.send({ close: { code: 221 } });
      assert.equal((await pending).code, 221);
      assert.equal((await subscribe()).code, 221);
      assert.equal((await new Promise((failed) => session.watchSeries('a', () => {}, { failed }))).code, 221);
    }));

  test('many events of one position are reported again and again', () =>
    withSession(async (session, link) => {
      session.select('?a//');
      await select(link, item('1', 'a/1', 0), item('2', 'a/2', 0));
      for (const t of ['1', '2']) {
        link.send({ p: '5.65535', unsub: { t, reason: 'requested' } });
        while ((await link.seen.next(`the end of ${t}`)) !== '5.65535');
      }
    }));

  test('events that nobody has begun to read can be ended', () =>
    withSession(async (session, link) => {
      const events = session.events();
      session.select('?a//');
      await select(link, item('1', 'a', 0));
      await events.return();
      link.send({ p: '5.0', last: true, t: '1', v: 5 });
      while ((await link.seen.next('an event')) !== '5.0');
    }));

  test('selections whose initial values come together are all finished with them', () =>
    withSession(async (session, link, { node }) => {
      const seen = [];
      session.addEventListener('initial', () => seen.push('initial'));
      session.on('?a//', (path) => seen.push(path));
      session.select('?b//');
      await until(() => link.lines.length === 2);
      const announced = [{ request: 1, bulk: 1 }, { request: 2, bulk: 0 }].map((initial) => ({ p: '2.0', initial }));
      link.send({ p: '1.0', events: { lineage: '9' } }, { ok: [1, 2, '2.0'] });
      link.send(...announced, item('1', 'a', 1), { bulk_end: { count: 1 } });
      await until(() => seen.length === 3);
      assert.deepEqual(seen, ['a', 'initial', 'initial']);
      link.cut();
      const { resume } = await (await node.connections.next('the same session')).welcome({ last_request: 2 });
      assert.deepEqual([resume.initial_missing, resume.position], [false, '2.0']);
    }));

  test('what a node of a later version adds is passed on or skipped', () =>
    withSession(async (session, link, { hello }) => {
      assert.equal(hello.features & 32, 32);
      const events = session.events();
      session.select('?a//');
      await select(link, item('7', 'a', 1, 'decimal'));
      link.send(
        { p: '2.0', last: true, note: { listener: 1, change: 'renamed', t: '7', path: 'a', type: 'json' } },
        { p: '3.0', last: true, archived: { t: '7' } },
        { weather: 'fine' },
        { p: '4.0', last: true, t: '7', v: 2 },
      );
      const taken = await take(events, 3);
      assert.deepEqual(taken.map(({ type, value, change }) => value ?? change ?? type), [1, 'renamed', 2]);
    }));

  test('an idle session waits for the announced heartbeat, but not for an answer', async () => {
    const node = await FakeNode.start();
    const connecting = connect(node.url);
    const link = await node.connections.next('a connection');
    const hello = await link.welcome({ limits: { ...WELCOME.limits, beat_ms: 200 } });
    assert.deepEqual([hello.features & 64, hello.beat_ms], [64, undefined]);
    const session = await connecting;
    link.isSilent = true;
    link.send({ beat: '1.0', next_ms: 600_000 });
    await assert.rejects(node.connections.next('no other connection', 2_500));
    session.add('a').catch(() => {});
    await node.connections.next('another connection');
    node.stop();
    await session.close();
  });

  test('a value that is too long for a node does not end the session', () =>
    withSession(async (session, link) => {
      const refused = { name: 'ValueTooLarge', code: 308 };
      await assert.rejects(session.set('a', '€'.repeat(700_000), { type: 'string' }), refused);
      const value = { string: '€'.repeat(700_000) };
      await assert.rejects(session.read({ request: { path: 'a', value } }), refused);
      session.add('a').catch(() => {});
      assert.equal((await link.lines.next('the next command')).n, 1);
    }));

  test('a fetch reads all pages, up to a limit', () =>
    withSession(async (session, link) => {
      const answer = (r, rows, more) => ({ r, reply: { index: '1.0', answer: { rows: { rows, more } } } });
      const row = (path, value) => ({ path, topic: '1', type: 'int64', value, version: '1.0' });
      const fetching = session.fetch('?a//', { limit: 3 });
      const first = await link.lines.next('a read');
      assert.deepEqual(first.read.query.fetch, { selector: '?a//', values: 0, limit: { first: 3 } });
      link.send(answer(first.r, [row('a/1', 1), row('a/2', 2)], true));
      const second = await link.lines.next('the next page');
      const from = { path: 'a/2', inclusive: false };
      assert.deepEqual(second.read.query.fetch, { selector: '?a//', from, values: 0, limit: { first: 1 } });
      link.send(answer(second.r, [row('a/3', 3)], true));
      const expected = [1, 2, 3].map((value) => row(`a/${value}`, value));
      assert.deepEqual(await fetching, expected);
    }));

  test('no more reads are unanswered than the node takes', async () => {
    const node = await FakeNode.start();
    const connecting = connect(node.url);
    const link = await node.connections.next('a connection');
    await link.welcome({ limits: { in_flight_max: 1024, reads_max: 2, reconnect_timeout_ms: 60_000, beat_ms: 2_000 } });
    const session = await connecting;
    const reads = [1, 2, 3].map(() => session.read('session_info'));
    const answer = ({ r }) => link.send({ r, reply: { index: '1.0', answer: { session: r } } });
    const [first, second] = [await link.lines.next('a read'), await link.lines.next('another one')];
    // The first answer would be behind a third read.
    await new Promise((resolve) => setTimeout(resolve, 50));
    assert.equal(link.lines.length, 0);
    answer(first);
    answer(await link.lines.next('the third one'));
    answer(second);
    assert.equal(new Set(await Promise.all(reads)).size, 3);
    node.stop();
    await session.close();
  });

  test('histories, removals and other reads', () =>
    withSession(async (session, link) => {
      const reply = (r, answer) => link.send({ r, reply: { index: '1.0', age_ms: 0, stale: false, answer } });
      const reading = session.history('a', { from: new Date(5), newestFirst: true, limit: 2 });
      const { r, read } = await link.lines.next('a read');
      assert.deepEqual(read.query.history, { path: 'a', from: { wall_time: 5 }, newest_first: true, limit: 2 });
      const values = [{ index: '2.0', wall_time_ms: 9, value: 'b' }, { index: '1.0', wall_time_ms: 7, value: 'a' }];
      reply(r, { history: { topic: '1', type: 'string', values, next: '0.9' } });
      assert.deepEqual(await reading, [
        { version: '2.0', time: new Date(9), value: 'b' },
        { version: '1.0', time: new Date(7), value: 'a' },
      ]);

      session.history('a', { from: 0 });
      const all = await link.lines.next('a read');
      assert.deepEqual(all.read.query.history.from, { wall_time: 0 });
      reply(all.r, { history: { topic: '1', type: 'string', values: [] } });

      const removing = session.remove('?a//');
      await link.lines.next('a removal');
      link.send({ n: 1, index: '3.0', reply: { removed: { count: 1_000, next: 'a/x' } } });
      assert.equal((await link.lines.next('the next page')).command.remove_topics.from, 'a/x');
      link.send({ n: 2, index: '3.1', reply: { removed: { count: 3 } } });
      assert.equal(await removing, 1_003);

      const info = session.read('session_info');
      reply((await link.lines.next('a read')).r, { session: { node: 'n1' } });
      assert.deepEqual(await info, { node: 'n1' });
      // A read that may succeed later is sent again.
      const views = session.read({ views: null });
      const asked = await link.lines.next('a read');
      reply(asked.r, { refused: { code: 503, text: 'no quorum', retry_ms: 5 } });
      assert.deepEqual(await link.lines.next('the same read'), asked);
      reply(asked.r, { refused: { code: 401, text: 'permission denied (401)' } });
      await assert.rejects(views, { code: 401 });
      await assert.rejects(session.read('ping', { timeout: 20 }), { name: 'Deadline' });
    }));

  test('no more commands are sent than the node allows', () =>
    withSession(async (session, link) => {
      const answers = Array.from({ length: 1_030 }, () => session.add('a'));
      await until(() => link.lines.length === 1_024);
      link.send({ ok: [1, 1_024, '5.65530'] });
      await until(() => link.lines.length === 1_024 + 1 + 6);
      link.send({ ok: [1_025, 6, '7.0'] });
      await Promise.all(answers);
    }));

  test('a session continues on another node, and its requests to others are not repeated', async () => {
    const [one, two] = [await FakeNode.start(), await FakeNode.start()];
    const connecting = connect(one.url);
    const first = await one.connections.next('a connection');
    await first.welcome({ nodes: [{ address: two.url }] });
    const session = await connecting;
    const seen = [];
    for (const type of ['disconnected', 'reconnected', 'continuous', 'closed']) {
      session.addEventListener(type, (event) => seen.push(event.node ?? event.error?.code ?? type));
    }
    const events = session.events();
    session.select('?a//');
    await select(first, item('1', 'a', 0));
    const asking = session.read({ request: { path: 'a', value: { json: 1 } } });
    const fetching = session.fetch('?a//');
    await until(() => first.lines.length === 2);
    const received = assert.rejects(asking, { name: 'RequestLost' });
    first.send({ p: '5.0', last: true, t: '1', v: 5 });
    await take(events, 2);
    first.cut();
    const second = await two.connections.next('the same session');
    const verdict = { continuous: { position: '5.0' } };
    const { resume } = await second.welcome({ node: 'n2', last_request: 1, verdict });
    assert.deepEqual([resume.position, resume.initial_missing, resume.seen], ['5.0', false, '5.0']);
    await received;
    const { r } = await second.lines.next('the fetch');
    second.send({ r, reply: { index: '6.0', answer: { rows: { rows: [], more: false } } } });
    assert.deepEqual(await fetching, []);
    second.send({ p: '5.0', events: { lineage: '9' } }, { p: '6.0', last: true, t: '1', v: 6 });
    const next = (await take(events, 4)).map((event) => event.value ?? event.type);
    assert.deepEqual(next, ['disconnected', 'reconnected', 'continuous', 6]);
    second.send({ close: { code: 221, retry_ms: 0, text: '' } });
    await until(() => seen.length === 4);
    assert.deepEqual(seen, ['disconnected', 'n2', 'continuous', 221]);
    await assert.rejects(session.add('a'), { name: 'ClosedByController' });
    assert.deepEqual((await take(events, 1))[0].type, 'closed');
    assert.equal((await events.next()).done, true);
    for (const node of [one, two]) node.stop();
  });

  test('a session leaves a node without a quorum, once another one accepts it', async () => {
    const [one, two] = [await FakeNode.start(), await FakeNode.start()];
    const connecting = connect(one.url);
    const first = await one.connections.next('a connection');
    await first.welcome({ nodes: [{ address: two.url }] });
    const session = await connecting;
    session.select('?a//');
    await select(first, item('1', 'a', 0));
    first.send({ suspended: { code: 503, retry_ms: 10 } });
    const refusing = await two.connections.next('a try');
    await refusing.lines.next('a hello');
    // What arrives meanwhile is taken after the refusal.
    first.send({ p: '5.0', last: true, t: '1', v: 5 });
    await new Promise((resolve) => setTimeout(resolve, 20));
    refusing.send({ refused: { code: 503, text: 'no quorum' } });
    const accepting = await two.connections.next('the next try');
    const hello = await accepting.welcome({ last_request: 1, verdict: { continuous: { position: '5.0' } } });
    assert.equal(hello.resume.position, '5.0');
    await first.ended.next('the first node is left');
    for (const node of [one, two]) node.stop();
    await session.close();
  });

  test('a suspended session is reported as disconnected, and keeps the locks of its connection', () =>
    withSession(async (session, link) => {
      const seen = [];
      for (const type of ['disconnected', 'reconnected', 'lockLost']) session.addEventListener(type, ({ node }) => seen.push(node ?? type));
      const locking = session.exclusiveWriter('a');
      await link.lines.next('the command');
      link.send({ n: 1, index: '3.0', reply: { lock: { sequence: '3.0' } } });
      const { r } = await link.lines.next('the query');
      link.send({ r, reply: { index: '3.0', answer: { lock: { sequence: '3.0' } } } });
      await locking;
      const suspended = { suspended: { code: 503, retry_ms: 500 } };
      link.send(suspended, suspended, { resumed: true });
      await until(() => seen.includes('n1'));
      assert.deepEqual(seen, ['disconnected', 'n1']);
      link.cut();
      await until(() => seen.includes('lockLost'));
    }));

  test('a node that is not left learns what was handled meanwhile', async () => {
    const [one, two] = [await FakeNode.start(), await FakeNode.start()];
    const connecting = connect(one.url);
    const first = await one.connections.next('a connection');
    await first.welcome({ nodes: [{ address: two.url }] });
    const session = await connecting;
    session.select('?a//');
    await select(first, item('1', 'a', 0));
    await first.seen.next('the initial values');
    first.send({ p: '5.0', last: true, t: '1', v: 5 }, { suspended: { code: 503, retry_ms: 0 } });
    const second = await two.connections.next('a try');
    await second.lines.next('a hello');
    await new Promise((resolve) => setTimeout(resolve, 150));
    second.send({ refused: { code: 503, text: 'no quorum' } });
    assert.equal(await first.seen.next('the event'), '5.0');
    for (const node of [one, two]) node.stop();
    await session.close();
  });

  test('a connection that ends before its turn is not waited for', async () => {
    const [one, two, three] = [await FakeNode.start(), await FakeNode.start(), await FakeNode.start()];
    const connecting = connect([one.url, two.url, three.url]);
    const first = await one.connections.next('a connection');
    await first.lines.next('a hello');
    const second = await two.connections.next('another one');
    const third = await three.connections.next('one more');
    second.cut();
    await second.ended.next('its end');
    first.send({ refused: { code: 504, text: 'not ready' } });
    const begin = performance.now();
    await third.welcome();
    assert.ok(performance.now() - begin < 2_000);
    await connecting;
    for (const node of [one, two, three]) node.stop();
    await (await connecting).close();
  });

  test('a connection that opens late sends no hello while another one is unanswered', async () => {
    const [slow, node] = [await FakeNode.start(), await FakeNode.start()];
    let open;
    slow.opening = new Promise((resolve) => (open = resolve));
    const connecting = connect([slow.url, node.url]);
    const first = await node.connections.next('a connection');
    await first.welcome();
    const session = await connecting;
    first.cut();
    const second = await node.connections.next('the same session');
    await until(() => second.lines.length === 1);
    open();
    const late = [await slow.connections.next('the first try'), await slow.connections.next('the second one')];
    for (const link of late) {
      link.frame(0x89, 'is it open');
      await link.pongs.next('a pong');
    }
    await second.welcome();
    for (const link of late) {
      await link.ended.next('its end');
      assert.equal(link.lines.length, 0);
    }
    for (const each of [slow, node]) each.stop();
    await session.close();
  });

  test('a connection may open after its round, as it does after a slow look-up', async () => {
    const [sockets, greeted] = [new Arrivals(), new Arrivals()];
    class WebSocket {
      isClosed = false;

      constructor() {
        sockets.push(this);
      }

      send(text) {
        const line = JSON.parse(text.split('\n')[0]);
        if (line.hello) greeted.push(line.hello);
        // A node that answers no ping would be left.
        else if (line.r === 0) queueMicrotask(() => this.onmessage({ data: '{"r":0,"reply":{"answer":"pong"}}\n' }));
      }

      close() {
        this.isClosed = true;
      }
    }
    const connecting = connect('http://node.test', { WebSocket, connectTimeout: 120_000, renewSession: false });
    // The second round does not wait for the first socket.
    const [first, second] = [await sockets.next('a socket'), await sockets.next('a second round', 25_000)];
    assert.ok(!first.isClosed);
    first.onopen();
    await greeted.next('a hello');
    first.onmessage({ data: `${JSON.stringify({ welcome: WELCOME })}\n` });
    const session = await connecting;
    assert.ok(!second.isClosed, 'connect does not wait for the end of the second round');
    await new Promise((resolve) => (second.close = resolve));
    await session.close();
  });

  test('changes by others are counted exactly', () =>
    withSession(async (session, link, { node }) => {
      session.select('?a//');
      await select(link);
      link.send(`{"p":"5.0","initial":{"request":${2n ** 62n + 3n},"bulk":0}}`);
      await link.seen.next('the change');
      link.cut();
      const next = await node.connections.next('the same session');
      const { resume } = await next.welcome({ last_request: 1 });
      assert.equal(resume.selected_by_others, 3);
    }));

  test('frames may be divided, and pings are answered', () =>
    withSession(async (session, link) => {
      const seen = new Promise((resolve) => session.addEventListener('lagged', resolve));
      const text = JSON.stringify({ p: '5.0', lagged: { skipped: 3 }, ignored: 'ä'.repeat(70_000) });
      link.frame(0x01, text.slice(0, 10));
      link.frame(0x89, 'are you there');
      link.frame(0x80, `${text.slice(10)}\n`);
      assert.equal(await link.pongs.next('a pong'), 'are you there');
      assert.equal((await seen).skipped, 3);
    }));

  test('the bytes of the socket may be divided anywhere in a frame', () =>
    withSession(async (session, link) => {
      const skipped = new Arrivals();
      session.addEventListener('lagged', (event) => skipped.push(event.skipped));
      const { socket } = link;
      let count = 0;
      // Each length has another form of head.
      for (const length of [0, 200, 70_000]) {
        for (let cut = 1; cut <= 11; cut += 1) {
          const frames = [];
          link.socket = { write: (frame) => frames.push(frame) };
          const line = () => `${JSON.stringify({ p: `${(count += 1)}.0`, lagged: { skipped: count }, ignored: 'x'.repeat(length) })}\n`;
          for (const [first, text] of [[0x82, line()], [0x8a, ''], [0x81, line()]]) link.frame(first, text);
          link.socket = socket;
          const bytes = Buffer.concat(frames);
          for (const part of [bytes.subarray(0, cut), bytes.subarray(cut, -cut), bytes.subarray(-cut)]) {
            socket.write(part);
            await new Promise((resolve) => setTimeout(resolve, 2));
          }
          assert.deepEqual([await skipped.next('an event'), await skipped.next('an event')], [count - 1, count]);
        }
      }
    }));

  test('unanswered requests do not delay other reads', () =>
    withSession(async (session, link) => {
      for (let count = 0; count < 65; count += 1) session.read({ request: { path: 'a' } }).catch(() => {});
      session.fetch('a').catch(() => {});
      for (let count = 0; count < 64; count += 1) assert.ok((await link.lines.next('a request')).read.query.request);
      assert.equal((await link.lines.next('the fetch')).read.query.fetch.selector, 'a');
    }));

  test('answers are acknowledged before those of removals reach the limit of the node', () =>
    withSession(async (session, link) => {
      for (let count = 0; count < 100; count += 1) session.add(`a/${count}`);
      for (let count = 0; count < 100; count += 1) await link.lines.next('a command');
      link.send({ ok: [1, 100, '1.0'] });
      assert.ok((await link.lines.next('the acknowledgement')).acked_below > 1);
    }));

  test('selectors select what they do on the node', () =>
    withSession(async (session, link) => {
      const cases = selectorCases();
      const paths = [...new Set(cases.flatMap(({ yes, no }) => [...yes, ...no]))];
      const events = session.events();
      session.select('?.*//');
      await select(link, ...paths.map((path, at) => item(`${at}`, path, 1)));
      await take(events, paths.length);
      for (const { selector, yes, no } of cases) {
        const selected = new Set();
        session.on(selector, (path) => selected.add(path));
        await undefined;
        const found = (path) => selected.has(path);
        assert.deepEqual([yes.filter(found), no.filter(found)], [yes, []], selector);
      }
    }));
});

/** The selectors of the cases that are tested on every node, with paths that they select or do not. */
function selectorCases() {
  const cases = [];
  for (const file of readdirSync(SELECTOR_CASES)) {
    for (const line of readFileSync(new URL(file, SELECTOR_CASES), 'utf8').split('\n')) {
      const [, verb, quoted] = /^ *(\w+) (.*)$/.exec(line) ?? [];
      const text = quoted?.startsWith('"') ? JSON.parse(quoted) : quoted;
      // Selectors that are errors have no paths.
      if (verb === 'selector' || verb === 'error') cases.push({ selector: text, yes: [], no: [] });
      else if (verb === 'yes' || verb === 'no') cases.at(-1)[verb].push(text);
    }
  }
  return cases.filter(({ yes, no }) => yes.length + no.length > 0);
}

// The stall would disturb the concurrent tests.
test('a stall of the program makes a resume open no further socket', async () => {
  const sockets = [];
  class WebSocket {
    constructor() {
      if (sockets.push(this) === 1) queueMicrotask(() => this.onopen());
    }

    send(text) {
      const line = JSON.parse(text.split('\n')[0]);
      const answer = line.hello ? { welcome: WELCOME } : line.goodbye && { close: { code: 0 } };
      if (answer) queueMicrotask(() => this.onmessage({ data: `${JSON.stringify(answer)}\n` }));
    }

    close() {}
  }
  const pause = () => new Promise((resolve) => setTimeout(resolve, 1));
  const session = await connect(['http://a.test', 'http://b.test', 'http://c.test'], { WebSocket, renewSession: false });
  await pause();
  sockets[0].onclose();
  Atomics.wait(new Int32Array(new SharedArrayBuffer(4)), 0, 0, 2_100);
  await pause();
  await pause();
  const opened = sockets.length;
  await session.close();
  assert.equal(opened, 2);
});
