// What the JavaScript client of e12e7a56 has added to `quorate.d.ts`: messages, idempotency keys, conditions, time series and
// work queues.
//
//   node --experimental-websocket queues_and_series.mjs CLIENT URL…      PASSWORD: the password of admin

import assert from 'node:assert/strict';
import { randomUUID } from 'node:crypto';
import { setTimeout as sleep } from 'node:timers/promises';
import { pathToFileURL } from 'node:url';

const [, , file, ...urls] = process.argv;
const { connect } = await import(pathToFileURL(file));
const recovery = { silenceTimeout: 30_000, renewSession: true, timeout: 30_000 };
const session = await connect(urls, { principal: 'admin', password: process.env.PASSWORD, WebSocket, ...recovery });
await session.remove('?js//', { timeout: Infinity });

async function messages() {
  let stop;
  const { promise, resolve } = deferred();
  await new Promise((loaded, failed) => {
    stop = session.on('js/bell', (_, value, event) => event.type === 'value' && resolve([value, event.transient]), failed, loaded);
  });
  const { position } = await session.publish('js/bell', 'ding', { type: 'string', headers: { door: 'front' } });
  assert.deepEqual([typeof position, await promise], ['string', ['ding', true]]);
  assert.deepEqual(await session.fetch('js/bell', { level: 'linearizable', atLeast: position }), []);
  stop();
}

async function keys() {
  const options = { idempotencyKey: randomUUID(), ifMissing: true };
  const { version } = await session.set('js/order', 1, options);
  assert.equal((await session.set('js/order', 1, options)).version, version);
  await assert.rejects(session.set('js/order', 2, options), { name: 'KeyReused', code: 326 });
  const history = await session.history('js/order', { level: 'local' });
  assert.deepEqual(history.map(({ value }) => value), [1]);
}

async function conditions() {
  const bid = (amount) => session.set('js/auction', { amount }, { condition: { any: [{ missing: true }, { pointer: '/amount', less: amount }] } });
  await bid(20);
  await assert.rejects(bid(15), { code: 306 });
  await session.set('js/auction', { amount: 25 }, { ifValue: { amount: 20 } });
  const lock = await session.lock('js/auction');
  assert.equal(typeof lock.token(), 'bigint');
  await session.transact([{ remove: 'js/auction', condition: { all: [{ lock }, { pointer: '/amount', equal: 25 }] } }]);
  await lock.release();
}

async function series() {
  await session.add('js/lobby', { properties: { TIME_SERIES: 'true', TIME_SERIES_RETAINED_RANGE: 'limit 1000' } });
  const first = await session.append('js/lobby', 'helo', { time: new Date('2020-01-01T00:00:00Z') });
  assert.deepEqual([first.sequence, first.time.getUTCFullYear(), typeof first.version], [0, 2020, 'string']);
  await session.append('js/lobby', 'lunch?');
  await session.edit('js/lobby', first.sequence, 'hello');
  const last = await session.series('js/lobby', { limit: 1 });
  assert.deepEqual([last.events.map(({ value }) => value), last.more], [['lunch?'], true]);
  const [{ id, sequence, author, value }] = (await session.series('js/lobby', { before: last.events[0].id })).events;
  assert.deepEqual([id, sequence, author, value], [0, 2, 'admin', 'hello']);
  assert.equal((await session.series('js/lobby', { edits: true, from: 0, to: 2 })).events.length, 3);

  let next = deferred();
  const watch = session.watchSeries('js/lobby', ({ events }) => next.resolve(events.map((event) => event.value)), { last: 1 });
  assert.deepEqual(await next.promise, ['lunch?']);
  next = deferred();
  await session.append('js/lobby', 'at noon');
  assert.deepEqual(await next.promise, ['lunch?', 'at noon']);
  next = deferred();
  await watch.loadOlder(1);
  assert.deepEqual(await next.promise, ['hello', 'lunch?', 'at noon']);
  watch.close();
}

// check_http.py has created the queue.
async function queues() {
  const take = async () => (await session.takeJobs('js-mail', { max: 8, wait: 20_000 }))[0];
  await session.publish('js-mail/welcome', { to: 'ann' }, { headers: { language: 'en' } });
  const job = await take();
  assert.deepEqual(
    [job.path, job.type, job.value, job.removed, job.headers, job.principal, job.attempt, job.lease],
    ['js-mail/welcome', 'json', { to: 'ann' }, false, { language: 'en' }, 'admin', 1, 30_000],
  );
  assert.ok(job.time instanceof Date && typeof job.position === 'string');
  assert.deepEqual([await job.extend(60_000), await job.retry('busy', 1), await job.done()], [true, true, false]);
  const again = await take();
  assert.deepEqual([again.id, again.attempt, again.error, await again.release()], [job.id, 2, 'busy', true]);
  const steps = [{ done: (await take()).receipt }, { publish: 'js-mail/reminder', value: { to: 'bob' } }];
  await session.transact(steps, { idempotencyKey: randomUUID() });
  await assert.rejects(session.transact(steps), { name: 'StaleReceipt', code: 736 });

  const working = new AbortController();
  const recipients = [];
  const handler = ({ value }) => {
    recipients.push(value.to);
    working.abort();
  };
  await session.work('js-mail', handler, { concurrency: 8, signal: working.signal });
  assert.deepEqual(recipients, ['bob']);
  await session.publish('js-mail/invalid', {});
  assert.equal(await (await take()).reject('no recipient'), true);
  assert.deepEqual(await session.takeJobs('js-mail'), []);
}

function deferred() {
  let resolve;
  const promise = new Promise((settle) => (resolve = settle));
  return { promise, resolve };
}

for (const step of [messages, keys, conditions, series, queues]) {
  await Promise.race([step(), sleep(60_000).then(() => assert.fail(`not in time: ${step.name}`))]);
  console.log(step.name);
}
await session.close();
process.exit(0);
