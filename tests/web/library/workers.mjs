// The commands of a worker, and its lost leases.

import assert from 'node:assert/strict';
import { execFileSync } from 'node:child_process';
import { env } from 'node:process';
import { test } from 'node:test';

import { nodeWebSocket } from '../../../clients/javascript/src/connection/node_socket.mjs';
import { ADMIN, open } from './node.mjs';

const queues = (...words) => execFileSync(env.QUORATE_PROGRAM, ['queues', ...words], { encoding: 'utf8' });

/** A session with a queue of so many jobs, and the commands that it sends from now on. */
async function withJobs(t, queue, count, ...options) {
  queues('put', queue, '--select', `>${queue}`, ...options);
  const commands = [];
  const WebSocket = class extends (await nodeWebSocket()) {
    send(text) {
      for (const line of text.split('\n')) if (line.startsWith('{"n":')) commands.push(JSON.parse(line).command);
      super.send(text);
    }
  };
  const session = await open(t, { ...ADMIN, WebSocket });
  await Promise.all(Array.from({ length: count }, (_, number) => session.publish(queue, number)));
  commands.length = 0;
  return { session, commands, stop: new AbortController() };
}

test('the results of one turn share a command with the next take', async (t) => {
  const { session, commands, stop } = await withJobs(t, 'shared', 32);
  const handle = async ({ value }) => {
    for (let step = 0; step < value; step += 1) await undefined;
    if (value === 31) stop.abort();
  };
  await session.work('shared', handle, { concurrency: 8, signal: stop.signal });
  assert.deepEqual(commands.map(({ take_jobs: { settle, max } }) => [settle.length, max]), [[0, 8], [8, 8], [8, 8], [8, 8], [8, 0]]);
});

test('a result does not wait for the writes that have no room in the window', async (t) => {
  const { session, commands, stop } = await withJobs(t, 'overtaking', 1);
  let writes;
  const handle = () => {
    writes = Promise.all(Array.from({ length: 3_000 }, (_, number) => session.publish('overtaken', number)));
    stop.abort();
  };
  await session.work('overtaking', handle, { signal: stop.signal });
  await writes;
  assert.ok(commands.findLastIndex((command) => command.take_jobs) < 2_500);
});

test('a lost lease is logged, but not a job that a transaction has finished', async (t) => {
  const { session, stop } = await withJobs(t, 'lost', 1, '--lease', '1s', '--attempts', '1', '--ordered');
  const { mock } = t.mock.method(console, 'warn', () => {});
  const block = () => {
    while (!queues('dead', 'lost').includes('lease expired'));
    stop.abort();
  };
  await session.work('lost', block, { signal: stop.signal });
  assert.match(mock.calls[0].arguments[0], /lost the lease of 1 /);

  const other = await withJobs(t, 'finished', 1);
  const finish = ({ receipt }) => other.session.transact([{ done: receipt }]).then(() => other.stop.abort());
  await other.session.work('finished', finish, { signal: other.stop.signal });
  assert.equal(mock.callCount(), 1);
});
