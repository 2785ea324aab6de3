// Loops that nobody reads, beside callbacks and calls.

import assert from 'node:assert/strict';
import { test } from 'node:test';
import { setTimeout as pause } from 'node:timers/promises';

import { ADMIN, behindRelay, open, until } from './node.mjs';

/** Together, the values are about twice what the client and the node let wait. */
const COUNT = 100;
const FILLING = 'x'.repeat(100_000);
const NUMBERS = Array.from({ length: COUNT }, (_, number) => number);

/** Starts a loop and a callback, and writes all numbers without reading the loop. */
async function stall(session, branch, write, kind = 'events') {
  const [loop, called] = [session[kind](), []];
  await new Promise((resolve, reject) => session.on(`?${branch}//`, (_, value) => value && called.push(value.number), reject, resolve));
  for (const number of NUMBERS) await write({ number, filling: FILLING });
  return { loop, called };
}

/** The events of a loop up to the last number. */
async function drain(loop) {
  const items = [];
  for await (const item of loop) {
    items.push(item);
    if ([item].flat().some(({ value }) => value?.number === COUNT - 1)) break;
  }
  return items;
}

const numbersOf = (events) => events.flat().flatMap(({ value }) => value?.number ?? []);

for (const kind of ['events', 'batches']) {
  test(`an unread loop of ${kind} skips replaced values, and holds back no callback`, async (t) => {
    const session = await open(t);
    const { loop, called } = await stall(session, `skip-${kind}`, (value) => session.set(`skip-${kind}`, value), kind);
    await until(() => called.at(-1) === COUNT - 1);
    const items = await drain(loop);
    const numbers = numbersOf(items);
    const skipped = items.flat().reduce((sum, { skipped = 0 }) => sum + skipped, 0);
    assert.ok(numbers.length < COUNT / 2 && skipped > 0, `${numbers}`);
    assert.deepEqual(numbers, numbers.toSorted((left, right) => left - right));
    assert.ok(items.every((item) => item.length !== 0));
  });
}

const UNSKIPPABLE = {
  messages: [{}, (session, path, value) => session.publish(path, value)],
  transactions: [{}, (session, path, value) => session.transact([{ set: path, value }, { set: `other-${path}`, value: value.number }])],
  topic: [{}, (session, path, value) => session.set(path, value, { properties: { CONFLATION: 'off' } })],
  session: [{ $Conflation: 'off' }, (session, path, value) => session.set(path, value)],
};

for (const [name, [properties, write]] of Object.entries(UNSKIPPABLE)) {
  test(`an unread loop holds back what must not be skipped, but no call: ${name}`, async (t) => {
    const { relay, options } = await behindRelay(t);
    const session = await open(t, { ...(name === 'messages' ? options : ADMIN), reconnectTimeout: 60_000, properties });
    const { loop, called } = await stall(session, `keep-${name}`, (value) => write(session, `keep-${name}`, value));
    await until(() => called.length > COUNT / 3);
    // A compaction would be due by now.
    await pause(2_000);
    assert.ok(called.length < COUNT / 2, `${called.length}`);
    relay.cut();
    assert.deepEqual(numbersOf(await drain(loop)), NUMBERS);
    assert.deepEqual(called, NUMBERS);
  });
}

test('ending an unread loop releases the events', async (t) => {
  const session = await open(t);
  const { loop, called } = await stall(session, 'released', (value) => session.publish('released', value));
  await loop.return();
  await until(() => called.length === COUNT);
});

test('a subscription is loaded although its caller does not read the loop', async (t) => {
  const session = await open(t);
  await session.set('detail', 7);
  const { loop, called } = await stall(session, 'awaiting', (value) => session.publish('awaiting', value));
  await until(() => called.length > COUNT / 3);
  const calls = [];
  session.on('detail', (_, value) => calls.push(value), assert.ifError, () => calls.push('loaded'));
  await until(() => `${calls}` === '7,loaded');
  assert.deepEqual(numbersOf(await drain(loop)), NUMBERS);
});

for (const isRemovedAtOnce of [true, false]) {
  test(`unread values count when their topics are removed ${isRemovedAtOnce ? 'at once' : 'after a compaction'}`, async (t) => {
    const session = await open(t);
    const branch = `brief-${isRemovedAtOnce}`;
    const { loop, called } = await stall(session, branch, async (value) => {
      await session.set(`${branch}/${value.number}`, value);
      if (isRemovedAtOnce) await session.remove(`${branch}/${value.number}`);
    });
    if (!isRemovedAtOnce) {
      await until(() => called.length === COUNT);
      await session.remove(`?${branch}//`);
    }
    await session.publish(branch, { number: COUNT });
    await pause(3_000);
    assert.ok(!called.includes(COUNT));
    await loop.return();
    await until(() => called.includes(COUNT));
  });
}
