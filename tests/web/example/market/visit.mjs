// Two visitors use the example that `../run` has started, while each node is killed in turn.

import assert from 'node:assert/strict';
import { execFileSync } from 'node:child_process';
import { readFileSync } from 'node:fs';
import { createRequire } from 'node:module';
import { setTimeout as pause } from 'node:timers/promises';

import { launch } from '../../browser.mjs';
import { ORIGIN, enter, until } from './visitor.mjs';

const { EXAMPLE, MARKET_TOKEN_SECONDS, QUORATE_BASE_PORT, QUORATE_SCREENSHOT } = process.env;

// The installed package, in Node.js.
const { below, connect } = await import(createRequire(`${EXAMPLE}/page/`).resolve('quorate'));

const isReady = (node) =>
  fetch(`http://127.0.0.1:${Number(QUORATE_BASE_PORT) + 10 * node + 2}/ready`).then(({ ok }) => ok, () => false);

const browser = await launch();
const token = async () => (await fetch(`${ORIGIN}/token?user=eve`, { method: 'POST' })).json();
const eve = await connect(await (await fetch(`${ORIGIN}/nodes`)).json(), { token });
try {
  const faults = [];
  const [ann, bob] = [await enter(browser, 'ann', faults), await enter(browser, 'bob', faults)];
  const entered = performance.now();
  for (const visitor of [ann, bob]) await until('both are online', async () => (await visitor.online()) === 'ann,bob');
  await bob.buy('silver');
  await until('the order of bob', async () => (await bob.orders()) === 'silver');

  await assert.rejects(eve.fetch(below('orders/bob')), { name: 'PermissionDenied' });
  for (const path of ['online/ann/forged', 'orders/eve/free', 'prices/gold']) {
    await assert.rejects(eve.set(path, 1), { name: 'PermissionDenied' }, path);
  }
  await assert.rejects(eve.request('buy', { id: '../bob/x', metal: 'gold' }), { name: 'RequestRejected' });
  console.log('- a visitor can neither read the orders of another one, nor write orders, prices or other names');

  const asAdmin = ['topics', '--profile', `${EXAMPLE}/data/cluster/client.toml`, 'get', 'prices/gold'];
  assert.ok(Number(execFileSync(process.env.QUORATE_PROGRAM, asAdmin)) > 0, 'the administrator can read');

  const presence = [];
  await new Promise((resolve, reject) => eve.on(below('online'), (path) => presence.push(path), reject, resolve));
  assert.equal(presence.splice(0).length, 2);
  const bought = [];
  for (const node of [0, 1, 2]) {
    const pid = () => readFileSync(`${EXAMPLE}/data/cluster/n${node + 1}/pid`, 'utf8');
    const killed = pid();
    process.kill(Number(killed), 'SIGKILL');
    await ann.buy('gold');
    bought.push('gold');
    await until(`order ${bought.length}`, async () => (await ann.orders()) === bought.join());
    for (const visitor of [ann, bob]) {
      const before = await visitor.prices();
      await until('new prices', async () => (await visitor.prices()) !== before);
    }
    await until('the node is back', async () => (await isReady(node)) && pid() !== killed);
  }
  assert.ok(ann.sockets > 1 && bob.sockets > 1, 'both have moved');

  // Until the first tokens have expired.
  await pause(Math.max(entered + 1_000 * MARKET_TOKEN_SECONDS + 3_000 - performance.now(), 0));
  assert.ok(ann.tokens > 1 && bob.tokens > 1, 'both have asked for another token');
  assert.deepEqual(presence, [], 'nobody has left or come');
  assert.deepEqual([await ann.orders(), await bob.orders()], ['gold,gold,gold', 'silver']);
  for (const { page } of [ann, bob]) assert.deepEqual(await page.getByRole('alert').allTextContents(), []);
  console.log('- prices, orders and presence outlast the failure of each node, and the first tokens');
  if (QUORATE_SCREENSHOT) await ann.page.screenshot({ path: QUORATE_SCREENSHOT });

  await bob.page.goto('about:blank');
  await until('bob has left', async () => (await ann.online()) === 'ann');
  assert.deepEqual(faults, []);
  console.log('- a visitor who leaves the page is no longer online');
} finally {
  await Promise.all([eve.close(), browser.close()]);
}
