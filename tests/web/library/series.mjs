// Time series, conditions and the options of calls.

import assert from 'node:assert/strict';
import { test } from 'node:test';

import { behindRelay, open, runExamples, until } from './node.mjs';

const SERIES = { properties: { TIME_SERIES: 'true', TIME_SERIES_RETAINED_RANGE: 'limit 5000' } };
const numbers = (from, end) => Array.from({ length: end - from }, (_, at) => from + at);
const valuesOf = ({ events }) => events.map(({ value }) => value);
const fill = (session, path, from, end) => Promise.all(numbers(from, end).map((value) => session.append(path, value)));

test('a series is paged in both directions, beyond the size of one answer', async (t) => {
  const session = await open(t);
  await session.add('paged', SERIES);
  await Promise.all(numbers(0, 1_200).map((value) => session.append('paged', value, { time: new Date(1_000 * value) })));
  const { sequence, time, version } = await session.edit('paged', 200, 200);
  const cases = [
    [{}, 1_100, 1_200, true],
    [{ limit: Infinity, level: 'linearizable', atLeast: version }, 0, 1_200, false],
    [{ before: 10, limit: 9 }, 1, 10, true],
    [{ before: 10, limit: 10 }, 0, 10, false],
    [{ before: 0 }, 0, 0, false],
    [{ after: 4, limit: 1_100 }, 5, 1_105, true],
    [{ after: 1_197, limit: 2 }, 1_198, 1_200, false],
    [{ after: 1_199 }, 0, 0, false],
    [{ from: new Date(3_000), to: 5 }, 3, 6, false],
    [{ edits: true, limit: 1 }, 200, 201, true],
  ];
  for (const [options, from, end, more] of cases) {
    const page = await session.series('paged', options);
    assert.deepEqual([valuesOf(page), page.more], [numbers(from, end), more], JSON.stringify(options));
  }
  assert.deepEqual((await session.series('paged', { from: 200, to: 200 })).events, [{ id: 200, sequence, time, author: 'admin', value: 200 }]);
  await assert.rejects(session.series('paged', { atLeast: '99999999.0', timeout: 100 }), { name: 'Deadline' });
});

test('watches that start during appends have no gap and no duplicate', async (t) => {
  const writer = await open(t);
  const readers = await Promise.all(numbers(0, 4).map(() => open(t)));
  await writer.add('raced', SERIES);
  const lists = [];
  for (let next = 0; next < 400; next += 20) {
    const seen = [];
    lists.push(seen);
    readers[Math.floor(next / 100)].watchSeries('raced', ({ changes }) => seen.push(...valuesOf({ events: changes })));
    await fill(writer, 'raced', next, next + 20);
  }
  await until(() => lists.every((seen) => seen.includes(399)));
  for (const seen of lists) assert.deepEqual(seen, numbers(Math.min(seen[0], 350), 400));
});

test('a watch follows edits, older pages, new sessions and a removal', async (t) => {
  const { relay, admin, expire, options } = await behindRelay(t);
  const session = await open(t, options);
  await admin.add('watched', SERIES);
  await fill(admin, 'watched', 0, 6);
  let update = { events: [] };
  const watch = session.watchSeries('watched', (next) => (update = next), { last: 2, keep: 10 });
  const shows = (values) => until(() => `${valuesOf(update)}` === `${values}`);
  await shows([4, 5]);
  await admin.edit('watched', 2, 'two');
  await admin.edit('watched', 4, 'four');
  await watch.loadOlder();
  await shows(['two', 3, 'four', 5]);

  await expire(session);
  await fill(admin, 'watched', 6, 9);
  await admin.edit('watched', 3, 'three');
  relay.cut();
  await shows(['two', 'three', 'four', 5, 6, 7, 8]);
  assert.deepEqual([valuesOf({ events: update.changes }), update.more, update.gap], [['three', 6, 7, 8], true, false]);

  await expire(session);
  await fill(admin, 'watched', 9, 40);
  relay.cut();
  await shows(numbers(28, 40));
  assert.ok(update.gap);

  await admin.remove('watched');
  await shows([]);
  await admin.set('watched', 'anew', SERIES);
  await shows(['anew']);
});

test('conditions decide about a write', async (t) => {
  const session = await open(t);
  await session.set('guarded/json', { stock: 3 }, { properties: { CONFLATION: 'off' } });
  const cases = [
    [{ pointer: '/stock', greater: 2, lessOrEqual: 3 }, 0],
    [{ pointer: '/stock', less: 3 }, 306],
    [{ pointer: '/stock', notEqual: 3 }, 306],
    [{ all: [{ pointer: '/sold', missing: true }, { any: [{ noValue: true }, { is: { stock: 3 } }] }] }, 0],
    [{ missing: true }, 306],
    [{ greather: 1 }, 310],
    [{ version: undefined }, 310],
    [{ any: [] }, 310],
  ];
  const codeOf = (write) => write.then(() => 0, ({ code }) => code);
  for (const [condition, code] of cases) {
    const writes = [session.set('guarded/json', { stock: 3 }, { condition }), session.transact([{ check: 'guarded/json', condition }])];
    assert.deepEqual(await Promise.all(writes.map(codeOf)), [code, code], JSON.stringify(condition));
  }
  const raise = (value) => codeOf(session.set('guarded/max', value, { condition: { any: [{ missing: true }, { less: value }] } }));
  assert.deepEqual(await Promise.all([5n, 4n, 6n].map(raise)), [0, 306, 0]);
  await assert.rejects(session.set('guarded/none', 1, { condition: { equal: 0 } }), { code: 306 });
  assert.deepEqual(await session.fetch('guarded/none'), []);
});

test('a comparison holds for a topic of any type', async (t) => {
  const session = await open(t);
  for (const [type, value] of [['int64', 5], ['double', 5], ['string', '5'], ['json', 5]]) {
    const path = `compared/${type}`;
    await session.set(path, value, { type });
    for (const condition of [{ less: 5.5 }, { greater: 4 }, { equal: value }, { notEqual: 6 }, { notEqual: null }, { is: value }]) {
      await session.set(path, value, { condition });
      await session.transact([{ check: path, condition }]);
    }
    await assert.rejects(session.set(path, value, { condition: { less: 5 } }), { code: 306 });
  }
  for (const value of [true, null, 'text']) {
    await session.set('compared/json', value);
    await session.transact([{ check: 'compared/json', condition: { equal: value } }]);
  }
});

test('loading older events has a time limit, after which the watch continues', async (t) => {
  const { relay, admin, options } = await behindRelay(t);
  const session = await open(t, { ...options, reconnectTimeout: 60_000, timeout: 2_000 });
  await admin.add('limited', SERIES);
  await fill(admin, 'limited', 0, 2);
  let update = { events: [] };
  const watch = session.watchSeries('limited', (next) => (update = next), { last: 1 });
  await until(() => update.more);
  relay.isFrozen = true;
  await Promise.all([watch.loadOlder(), watch.loadOlder()].map((load) => assert.rejects(load, { name: 'Deadline' })));
  relay.cut();
  await fill(admin, 'limited', 2, 3);
  await until(() => `${valuesOf(update)}` === '1,2');
  await watch.loadOlder();
  assert.deepEqual(valuesOf(update), [0, 1, 2]);
});

test('an unknown option and a large value have their own errors', async (t) => {
  const session = await open(t);
  await assert.rejects(session.set('warned', 1, { transient: true }), /"transient"; use publish/);
  for (const value of ['é'.repeat(600_000), new Uint8Array(2 ** 20 + 1)]) await assert.rejects(session.set('large', value), { code: 308 });
  await session.set('large', new Uint8Array(2 ** 20));
});

test('the examples of the manual run', async (t) => {
  const session = await open(t);
  let drawn = [];
  await runExamples('javascript.md', 'Time series', { session, draw: (events) => (drawn = valuesOf({ events })) });
  await until(() => drawn[0]?.text === 'Hello');
  await runExamples('javascript.md', 'Conditions', { session });
  assert.equal((await session.fetch('auctions/lamp'))[0].value.bid, 120);
});
