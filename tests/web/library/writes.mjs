// Plain writes, patches and wills, against a real node.

import assert from 'node:assert/strict';
import { execFileSync } from 'node:child_process';
import { test } from 'node:test';

import { ADMIN, applyRules, behindRelay, open, runExamples, until } from './node.mjs';

test('a plain write adds a missing topic, and an existing one keeps its type', async (t) => {
  const session = await open(t);
  assert.equal(await session.get('plain/count'), undefined);
  await assert.rejects(session.set('plain/count', 1, { create: false }), { code: 301, message: /plain\/count.*add the topic first/ });
  assert.ok((await session.set('plain/count', 1n, { properties: { CONFLATION: 'off' } })).created);
  assert.ok(!(await session.set('plain/count', 2, { properties: { CONFLATION: 'always' } })).created);
  const { version } = await session.transact([{ set: 'plain/count', value: 3 }, { set: 'plain/new', value: 'a' }]);
  const { type, value, version: read } = await session.get('plain/count');
  assert.deepEqual([type, value, read, (await session.get('plain/new')).value], ['int64', 3, version, 'a']);
  await assert.rejects(session.set('plain/count', 1.5), { code: 305, message: /plain\/count/ });
  await assert.rejects(session.transact([{ set: 'plain/count', value: 4n, properties: { CONFLATION: 'always' } }]), { code: 302 });
});

test('a number beyond 2^53 keeps its exact value', async (t) => {
  const session = await open(t);
  for (const [type, expected] of [['int64', 2n ** 60n], ['double', 2 ** 60], ['json', 2 ** 60]]) {
    await session.add(`exact/${type}`, { type });
    await session.set(`exact/${type}`, -(2 ** 60));
    await session.transact([{ set: `exact/${type}`, value: 2 ** 60, ifValue: -(2 ** 60) }]);
    assert.equal((await session.get(`exact/${type}`)).value, expected);
  }
});

test('a session that may not add topics sets those that exist', async (t) => {
  applyRules('add principal "updater" "updater-password" ["UPDATER"]\nset "UPDATER" path "updated" permissions [UPDATE_TOPIC]');
  await (await open(t)).add('updated/there');
  const session = await open(t, { principal: 'updater', password: 'updater-password' });
  assert.ok((await session.set('updated/there', 1)).version);
  await assert.rejects(session.set('updated/missing', 1), { code: 301, message: /MODIFY_TOPIC.*add the topic first$/ });
});

test('a cleared topic has no current value for a second subscription', async (t) => {
  const session = await open(t);
  const [first, second] = [[], []];
  const subscribe = (values) => new Promise((resolve, reject) => session.on('cleared', (_, value) => values.push(value), reject, resolve));
  await session.set('cleared', 'text', { type: 'string' });
  await subscribe(first);
  await session.set('cleared', null, { type: 'string' });
  await until(() => first.length === 2);
  await subscribe(second);
  assert.deepEqual([first, second], [['text', null], []]);
});

test('only one compare-and-set gives a topic its first value', async (t) => {
  const session = await open(t);
  await session.add('seat');
  const { version } = await session.get('seat');
  await session.set('seat', 'ann', { ifVersion: version });
  await assert.rejects(session.set('seat', 'bob', { ifVersion: version }), { code: 306 });
});

test('a patch is applied completely or not at all, and once for each key', async (t) => {
  const session = await open(t);
  const { version } = await session.set('patched', { list: [] });
  const append = [{ op: 'add', path: '/list/-', value: 1 }];
  const first = await session.patch('patched', append, { ifVersion: version, idempotencyKey: 'patch' });
  assert.deepEqual(await session.patch('patched', append, { ifVersion: version, idempotencyKey: 'patch' }), first);
  await assert.rejects(session.patch('patched', append, { ifVersion: version }), { code: 306 });
  await assert.rejects(session.patch('patched', [...append, { op: 'remove', path: '/none' }]), { name: 'PatchFailed' });
  await assert.rejects(session.patch('unpatched', append), { code: 301 });
  const { value, version: read } = await session.get('patched');
  assert.deepEqual([value, read], [{ list: [1] }, first.version]);
});

test('a will is published for a lost client, is set again in a new session, and can be cleared', async (t) => {
  const { relay, admin, expire, options } = await behindRelay(t);
  const session = await open(t, options);
  await admin.add('willed', { type: 'string' });
  await session.setWill('willed', 'offline', { delay: 0 });
  for (const expected of ['offline', 'offline', 'online']) {
    await session.set('willed', 'online');
    if (expected === 'online') await session.clearWill();
    await expire(session);
    await until(async () => (await admin.get('willed')).value === expected);
    relay.cut();
    await session.info();
  }
  assert.equal((await session.get('willed')).value, 'online');
});

test('the examples of the manual run', async (t) => {
  const session = await open(t);
  await session.set('stock/lamps', 12);
  for (const heading of ['Read and write topics', 'Compare-and-set', 'Wills']) await runExamples('javascript.md', heading, { session });
  const values = await Promise.all(['prices/gold', 'stock/lamps', 'plant/7/link'].map(async (path) => (await session.get(path)).value));
  assert.deepEqual(values, [{ bid: 1944 }, 11, 'online']);
});

const EXACT = ' {"404": 9007199254740993,\r\n "200": [1.0, "\\u0041\\\\", ",\\"h\\":{é}"]}\n';
const inline = (text) => text.replace(/[\r\n]/g, ' ');

test('with jsonText, JSON is written and read as its exact text', async (t) => {
  const session = await open(t, { ...ADMIN, jsonText: true });
  await session.set('text/a', EXACT, { properties: { CONFLATION: 'off' } });
  await session.set('text/b', 'plain', { type: 'string' });
  const rows = await session.fetch('?text/');
  assert.deepEqual(rows.map(({ type, value }) => [type, value]), [['json', EXACT], ['string', 'plain']]);

  const values = [];
  session.on('>text/a', (_, value) => values.push(value));
  await until(() => values.length === 1);
  // The second long value arrives as a delta.
  const long = (id) => `{"text":"${'é'.repeat(200)}",\n"id":${id}}`;
  const later = ['"123"', '1e2', 'null', long('18446744073709551615'), long('18446744073709551614')];
  for (const text of later) await session.set('text/a', text);
  await session.publish('text/a', EXACT, { headers: { h: '}' } });
  await until(() => values.length === 7);
  assert.deepEqual(values, [EXACT, ...later, EXACT].map(inline));
  assert.deepEqual((await session.history('text/a')).map(({ value }) => value).slice(0, 6), [EXACT, ...later]);

  await assert.rejects(session.set('text/a', '1', { ifValue: later[3] }), { code: 306 });
  await session.transact([{ set: 'text/a', value: '[1.0]', ifValue: later[4] }]);
  await session.patch('text/a', [{ op: 'add', path: '/-', value: 2 }]);
  assert.equal((await session.get('text/a')).value, '[1.0,2]');
  await assert.rejects(session.set('text/a', { id: 1 }), { name: 'TypeError', message: /jsonText/ });
});

test('with jsonText, events of a series, jobs and requests are exact too', async (t) => {
  const session = await open(t, { ...ADMIN, jsonText: true });
  await session.add('exact-series', { properties: { TIME_SERIES: 'true', TIME_SERIES_RETAINED_RANGE: 'limit 5' } });
  await session.append('exact-series', EXACT);
  assert.equal((await session.series('exact-series')).events[0].value, EXACT);

  execFileSync(process.env.QUORATE_PROGRAM, ['queues', 'put', 'exact', '--select', '>exact-job']);
  await session.publish('exact-job', EXACT);
  const [listed] = await session.read({ list_jobs: { queue: 'exact' } });
  const [taken] = await session.takeJobs('exact');
  assert.deepEqual([listed.type, listed.value, taken.type, taken.value], ['json', EXACT, 'json', EXACT]);

  await session.handleRequests('exact-echo', (text) => `[${text}]`, { type: 'json' });
  assert.equal(await session.request('exact-echo', EXACT), `[${EXACT}]`);
});

test('a value that does not fit its type is refused with the cause', async (t) => {
  const session = await open(t);
  const cases = [[{ json_text: '{\n "a": }' }, /not JSON: .* in line 2, column 7$/], [{ binary: 'hello world!' }, /not base64: character 6 /],
    [{ int64: 'hello' }, /not an int64/], [{ int64: '4503599627370497.5' }, /not an int64/]];
  for (const [value, message] of cases) await assert.rejects(session.command({ set_topic: { path: 'misfit', add: {}, value } }), { message });
  assert.equal(await session.get('misfit'), undefined);
});
