// Transactions and batches on a real node.

import assert from 'node:assert/strict';
import { readFileSync } from 'node:fs';
import { test } from 'node:test';

import { open } from './node.mjs';

const changes = ({ value: batch }) => batch.filter(({ path }) => path).map(({ type, path }) => `${type} ${path}`);

test('a transaction is applied completely, or names its failing step', async (test) => {
  const session = await open(test);
  await session.set('tx/stock', 12n, { properties: { CONFLATION: 'off' } });
  await session.set('tx/cart', { lamps: 1 });
  const batches = session.batches();
  await session.select('?tx/');
  assert.equal(changes(await batches.next()).length, 4);
  const [stock] = await session.fetch('tx/stock');
  const lock = await session.lock('tx/lock');
  const order = (path) => [
    { set: path, value: new Uint8Array([7]), ifMissing: true, lock },
    { set: 'tx/stock', value: 11n, ifVersion: stock.version, ifValue: 12n },
    { remove: 'tx/cart', ifValue: { lamps: 1 } },
    { set: 'tx-unselected', value: null },
  ];
  const { version } = await session.transact(order('tx/first'));
  assert.deepEqual(changes(await batches.next()), ['subscribed tx/first', 'value tx/first', 'value tx/stock', 'unsubscribed tx/cart']);
  await assert.rejects(session.transact(order('tx/second')), { name: 'UnsatisfiedConstraint', step: 2, path: 'tx/stock' });
  const topics = (await session.fetch('?tx/')).map((topic) => [topic.path, topic.value, topic.version]);
  assert.deepEqual(topics, [['tx/first', new Uint8Array([7]), version], ['tx/stock', 11, version]]);

  await assert.rejects(session.transact([{ remove: 'tx/stock', ifVersion: undefined }]), { code: 306 });
  await assert.rejects(session.transact([{ set: 'tx/none', value: 1, create: false }]), { code: 301 });
  await assert.rejects(session.transact([{ set: 'tx/stock', value: 10.5 }]), { step: 1 });
  await session.transact([{ set: 'tx/stock', value: 10 }]);
  for (const step of [{ remove: 'a', ifversion: '1.0' }, { check: 'a' }, { remove: 'a', ifMissing: false }, { remove: 'a', lock: undefined }, { set: 'a' }, { set: 'a', value: 1, remove: 'b' }, {}]) {
    await assert.rejects(session.transact([step]), { name: 'InvalidTransaction', step: 1 });
  }
});

test('a batch may be larger than what a node sends without a confirmation', async (test) => {
  const session = await open(test);
  const batches = session.batches();
  await session.select('?tx-large/');
  await batches.next();
  const steps = Array.from({ length: 257 }, (_, at) => ({ set: `tx-large/${at}`, value: new Uint8Array(3_900) }));
  await assert.rejects(session.transact(steps), { code: 325 });
  await session.transact(steps.slice(1));
  assert.equal(changes(await batches.next()).length, 512);
});

test('the examples of the manual work', async (test) => {
  const page = readFileSync(new URL('../../../docs/clients/javascript.md', import.meta.url), 'utf8');
  const [[, write], [, read]] = page.split('\n## Transactions\n')[1].matchAll(/```js\n(.*?)```/gs);
  const AsyncFunction = (async () => {}).constructor;
  const session = await open(test);
  await session.set('shop/stock/lamps', 12);
  const drawn = [];
  await new AsyncFunction('session', 'draw', read)(session, (shop) => {
    if (drawn.push(Object.fromEntries(shop)) === 1) new AsyncFunction('session', write)(session);
    else session.close();
  });
  assert.deepEqual(drawn.slice(0, 2), [{ 'shop/stock/lamps': 12 }, { 'shop/stock/lamps': 11, 'shop/orders/91': { lamps: 1 } }]);
});
