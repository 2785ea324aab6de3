// Holds a subscription on a real cluster while somebody else stops its nodes, and checks that each update arrives once
// and in order. Run it with `node tests/web/cluster.mjs` and these variables:
//
// QUORATE_URLS       addresses of the nodes for browsers, separated by commas
// QUORATE_PASSWORD   of QUORATE_PRINCIPAL, by default admin
// QUORATE_SECONDS    how long it writes, by default 20
//
// It prints `subscribed` when nodes may be stopped, `moved NODE` whenever another connection serves a session, and
// `received N` at the end.

import assert from 'node:assert/strict';
import { test } from 'node:test';

import { connect } from '../../clients/javascript/quorate.mjs';
import { isAfter } from './positions.mjs';

const { QUORATE_URLS, QUORATE_PRINCIPAL = 'admin', QUORATE_PASSWORD, QUORATE_SECONDS = '20' } = process.env;
const TOPICS = 10;
/** Updates that are on their way at the same time. */
const WRITERS = 20;
const BRANCH = `web-test/${process.pid}`;
const LAST = `${BRANCH}/last`;

/** Reads up to the last update; returns how many there were. */
async function check(events) {
  const newest = new Map();
  let [position, received] = ['0.0', 0];
  for await (const event of events) {
    if (event.type === 'reconnected') console.log(`moved ${event.node}`);
    assert.ok(!['reset', 'lagged', 'closed'].includes(event.type), `${event.type} ${event.error ?? event.reason}`);
    if (event.type !== 'value') continue;
    assert.ok(isAfter(event.position, position), `${event.position} comes after ${position}`);
    if (event.path === LAST) return received;
    assert.equal(event.value, (newest.get(event.path) ?? 0) + 1, `${event.path} at ${event.position}`);
    newest.set(event.path, event.value);
    position = event.position;
    received += 1;
  }
  throw new Error('the events have ended');
}

test('each update arrives once and in order', { skip: !QUORATE_URLS && 'QUORATE_URLS is not set' }, async () => {
  const credentials = { principal: QUORATE_PRINCIPAL, password: QUORATE_PASSWORD };
  const open = () => connect(QUORATE_URLS.split(','), credentials);
  const [reader, writer] = [await open(), await open()];
  const paths = Array.from({ length: TOPICS }, (_, at) => `${BRANCH}/${at}`);
  for (const path of paths) await writer.add(path, { type: 'int64', properties: { CONFLATION: 'off' } });
  const events = reader.events();
  // Until then an update may arrive as a part of the initial values, and hide those before it.
  const initial = new Promise((resolve) => reader.addEventListener('initial', resolve, { once: true }));
  await reader.select(`?${BRANCH}/`);
  await initial;
  const checking = check(events);
  // It is awaited below.
  checking.catch(() => {});
  console.log('subscribed');

  const end = performance.now() + 1_000 * Number(QUORATE_SECONDS);
  const counts = new Map(paths.map((path) => [path, 0]));
  const write = async (path) => {
    while (performance.now() < end) {
      const value = counts.get(path) + 1;
      counts.set(path, value);
      await writer.set(path, value, { type: 'int64', create: false });
    }
  };
  // Several updates of one topic may be on their way: they are carried out in order.
  await Promise.all(Array.from({ length: WRITERS }, (_, at) => write(paths[at % TOPICS])));
  await writer.set(LAST, true);
  const received = await checking;
  assert.equal(received, [...counts.values()].reduce((sum, count) => sum + count, 0));
  console.log(`received ${received}`);
  await writer.remove(`?${BRANCH}/`);
  await Promise.all([reader.close(), writer.close()]);
});
