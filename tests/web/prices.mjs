// The web pages of the manual in a real browser, against a running cluster that allows them.
//
//   QUORATE_WEB=http://127.0.0.1:7403  QUORATE_PASSWORD=…  QUORATE_PAGES=http://127.0.0.1:8000  QUORATE_MODULES=DIR \
//     QUORATE_PROGRAM=target/debug/quorate  QUORATE_PROFILE=client.toml  node tests/web/prices.mjs

import assert from 'node:assert/strict';
import { execFileSync } from 'node:child_process';
import { once } from 'node:events';
import { readFileSync } from 'node:fs';
import { createServer } from 'node:http';
import { setTimeout as pause } from 'node:timers/promises';

import { connect } from '../../clients/javascript/quorate.mjs';
import { launch } from './browser.mjs';
import { Writer } from './console/values.mjs';

const { QUORATE_WEB, QUORATE_PASSWORD, QUORATE_PAGES, QUORATE_PROGRAM } = process.env;
const [node] = QUORATE_WEB.split(',');
const text = readFileSync(new URL('../../docs/clients/prices.html', import.meta.url), 'utf8');
assert.ok(text.trimEnd().split('\n').length <= 30, 'the documentation promises a short page');

// As it is, but for the port of the node.
const served = text.replaceAll('http://127.0.0.1:7403', node);
const server = createServer((_, response) => response.setHeader('Content-Type', 'text/html').end(served));
const { hostname, port } = new URL(QUORATE_PAGES);
await once(server.listen(Number(port), hostname), 'listening');

const quorate = (words, input) => execFileSync(QUORATE_PROGRAM, words, { input });

/** Runs the example of tickets. `btoa` alone garbles the first password, and throws at the second. */
async function logInByTicket(page) {
  const manual = readFileSync(new URL('../../docs/clients/server-sent-events.md', import.meta.url), 'utf8');
  const [, example] = manual.match(/^## Tickets for web pages$.*?^```text$(.*?)^```$/ms);
  const code = example.replace('http://127.0.0.1:7403', node);
  for (const password of ['pässwörd', 'пароль']) {
    quorate(['security', 'apply', '-'], `add principal "page" "${password}" ["CLIENT"]`);
    const run = `async (name, password) => {
      class EventSource extends window.EventSource {
        constructor(url) {
          super(url);
          window.example.source = this;
        }
      }
      ${code}
      window.example = { prices };
    }`;
    await page.evaluate(`(${run})('page', '${password}')`);
    await page.waitForFunction(`example.prices.get('prices/gold')?.bid === 1943.5`);
    await page.evaluate('example.source.close()');
    quorate(['security', 'apply', '-'], 'remove principal "page"');
  }
}

/** Two handlers select one topic at two paths: it is delivered at the first, as docs/guides/session-trees.md says. */
async function selectAtTwoPaths() {
  quorate(['session-trees', 'put', 'metals', '--row', 'all => prices']);
  const session = await connect(node, { principal: 'admin', password: QUORATE_PASSWORD });
  const calls = [];
  for (const path of ['metals/gold', 'prices/gold', 'prices/copper']) {
    const initial = new Promise((resolve) => session.addEventListener('initial', resolve, { once: true }));
    session.on(path, (at, value) => calls.push(`${path}: ${at} ${value?.bid}`));
    await initial;
  }
  await session.set('prices/gold', { bid: 1950 });
  await session.set('prices/copper', { bid: 4 });
  for (let tries = 0; !calls.includes('prices/copper: prices/copper 4') && tries < 1_000; tries += 1) await pause(10);
  await session.close();
  assert.deepEqual(calls, [
    'metals/gold: metals/gold 1943.5',
    'prices/copper: prices/copper 3.75',
    'metals/gold: metals/gold 1950',
    'prices/copper: prices/copper 4',
  ]);
  quorate(['session-trees', 'remove', 'metals']);
}

const browser = await launch();
try {
  const writer = await Writer.open(node, 'admin', QUORATE_PASSWORD);
  const set = (metal, bid) => writer.put(`prices/${metal}`, 'json', JSON.stringify({ bid }));
  const page = await browser.newPage();
  const faults = [];
  page.on('pageerror', (error) => faults.push(String(error)));
  page.on('dialog', (dialog) => dialog.accept(QUORATE_PASSWORD));
  const shows = async (metal, bid) => {
    const row = page.getByRole('row').filter({ hasText: metal });
    await row.getByRole('cell', { name: String(bid), exact: true }).waitFor();
  };

  const prices = Object.entries({ gold: 1943.5, silver: 23.1, copper: 3.75 });
  for (const [metal, bid] of prices) await set(metal, bid);
  await page.goto(`${QUORATE_PAGES}/prices.html`);
  await page.getByRole('status').filter({ hasText: 'Live' }).waitFor();
  for (const [metal, bid] of prices) await shows(metal, bid);
  await set('silver', 23.4);
  await shows('silver', 23.4);
  await shows('gold', 1943.5);
  assert.deepEqual(faults, []);
  console.log('- the page of the documentation shows three live prices');
  await logInByTicket(page);
  console.log('- the example with a ticket takes passwords that are not ASCII');
  await selectAtTwoPaths();
  console.log('- a topic that is selected at two paths is delivered at the first');
} finally {
  await browser.close();
  server.close();
}
