// Plain messages, idempotency keys, deltas and the silence timeout, against a real node.

import assert from 'node:assert/strict';
import { randomBytes } from 'node:crypto';
import { test } from 'node:test';

import { behindRelay, open, runExamples, until } from './node.mjs';

/** The list to which the value events of a selector are added. */
async function collect(session, selector) {
  const events = [];
  await new Promise((resolve, reject) => session.on(selector, (_path, _value, event) => event.type === 'value' && events.push(event), reject, resolve));
  return events;
}

test('equal messages all arrive, and leave no topic', async (t) => {
  const session = await open(t);
  const events = await collect(session, 'doors/front');
  await runExamples('javascript.md', 'Messages', { session });
  await session.transact([{ publish: 'doors/front', value: 'ring', headers: { floor: '3' } }]);
  await until(() => events.length === 2);
  for (const { value, headers, transient } of events) assert.deepEqual([value, headers, transient], ['ring', { floor: '3' }, true]);
  assert.deepEqual(await session.fetch('doors/front'), []);
});

test('a write with a key is applied once, whichever session repeats it', async (t) => {
  const [first, second] = await Promise.all([open(t), open(t)]);
  await first.add('once/series', { properties: { TIME_SERIES: 'true', TIME_SERIES_RETAINED_RANGE: 'limit 100' } });
  const events = await collect(first, '?once/');
  const calls = { set: ['once/set', 1], append: ['once/series', 2], edit: ['once/series', 0, 3], publish: ['once/sent', 4], transact: [[{ set: 'once/set', value: 5 }]] };
  for (const [name, given] of Object.entries(calls)) {
    const write = (session) => session[name](...given, { idempotencyKey: name });
    const result = await write(first);
    assert.deepEqual([await write(second), await write(first)], [result, result], name);
  }
  await assert.rejects(second.set('once/set', 9, { idempotencyKey: 'set' }), { name: 'KeyReused' });
  await assert.rejects(second.set('once/set', 9, { idempotencyKey: '' }), { name: 'InvalidKey' });
  await second.set('once/set', 6);
  await until(() => events.at(-1)?.value === 6);
  assert.deepEqual(events.map(({ value }) => value), [1, 2, 3, 4, 5, 6]);
  await runExamples('javascript.md', 'Repeat a write safely', { session: first, order: { id: 91 } });
  assert.equal((await first.fetch('orders/91')).length, 1);
});

test('deltas rebuild values of each type, also across connections', async (t) => {
  const { relay, admin, options } = await behindRelay(t);
  const session = await open(t, { ...options, reconnectTimeout: 60_000 });
  const start = `${randomBytes(2_000).toString('hex')},"v":`;
  const forms = { json: (text) => ({ a: 1, v: text }), string: (text) => text, binary: (text) => new TextEncoder().encode(text) };
  for (const [type, form] of Object.entries(forms)) {
    const values = Array.from({ length: 60 }, (_, step) => form(start + '😀\n"é'.repeat(step)));
    const set = (value) => admin.set(`growing/${type}`, value, { type, properties: { CONFLATION: 'off' } });
    await set(values[0]);
    const events = await collect(session, `growing/${type}`);
    relay.downloaded = 0;
    for (const value of values.slice(1, 40)) await set(value);
    await until(() => events.length === 40);
    if (type !== 'binary') assert.ok(relay.downloaded < 30_000, `${type}: ${relay.downloaded} bytes`);
    relay.cut();
    for (const value of values.slice(40)) await set(value);
    await until(() => events.length === values.length);
    assert.deepEqual(events.map(({ value }) => value), values);
  }
});

test('the silence timeout ends a silent session, but not a slow one', async (t) => {
  const { relay, admin, options } = await behindRelay(t);
  const session = await open(t, { ...options, silenceTimeout: 4_000 });
  const events = await collect(session, 'slow');
  relay.rate = 50_000;
  relay.connections = 0;
  await session.set('slow', randomBytes(300_000), { timeout: 40_000 });
  await until(() => events.length === 1);
  assert.equal(relay.connections, 0);
  relay.isFrozen = true;
  await until(async () => (await admin.sessions()).every(({ id }) => id !== session.id));
});
