// The console in a real browser, against a running cluster of at least three nodes. It ends one of them.
//
//   npm install --prefix DIR playwright-core axe-core mqtt
//   QUORATE_WEB=http://127.0.0.1:7403,…  QUORATE_PIDS=4711,…  QUORATE_PASSWORD=…  QUORATE_MODULES=DIR \
//     node tests/web/console/run.mjs
//
// Addresses and process ids are in the same order. Optional: QUORATE_PRINCIPAL (admin), CHROMIUM (the one on PATH), and
// QUORATE_SCREENSHOTS, a folder for pictures of every page in both colour schemes.

import assert from 'node:assert/strict';
import { mkdirSync, readFileSync } from 'node:fs';
import { join } from 'node:path';
import { setTimeout as pause } from 'node:timers/promises';

import { launch, load } from '../browser.mjs';
import { checkClients, mqtt } from './clients.mjs';
import { checkPages, SERIES } from './pages.mjs';
import { checkQueues, QUEUE } from './queues.mjs';
import { collect, Writer } from './values.mjs';

const { env } = process;
const AXE = readFileSync(load.resolve('axe-core/axe.min.js'), 'utf8');
const AXE_TAGS = ['wcag2a', 'wcag2aa', 'wcag21a', 'wcag21aa', 'wcag22aa'];
/** A new topic for each run: the page shows all values that it has had. */
const COUNTER = `console/counter/${Date.now()}`;
const PAGES = [
  'overview', 'network', `topics?topic=${SERIES}`, 'topics?live=1', `topics?topic=${COUNTER}`, 'views', 'sessions', 'locks', 'log', 'log?kind=line',
  'queues', `queues?name=${QUEUE}`, 'security', 'metrics', 'settings',
];

const addresses = env.QUORATE_WEB.split(',').map((address) => new URL(address).origin);
const processes = env.QUORATE_PIDS.split(',').map(Number);
const [principal, password] = [env.QUORATE_PRINCIPAL ?? 'admin', env.QUORATE_PASSWORD];

const browser = await launch();
// As tall as this, the page shows more rows at a time.
const page = await browser.newPage({ viewport: { width: 1400, height: 1000 } });
const faults = [];
page.on('pageerror', (error) => faults.push(error.stack ?? String(error)));
page.on('console', (message) => message.text().includes('Content Security Policy') && faults.push(message.text()));

const step = (text) => console.log(`- ${text}`);
const open = (place) => page.evaluate((hash) => { location.hash = hash; }, place);
const button = (name) => page.getByRole('button', { name, exact: true });
const inDialog = (name) => page.getByRole('dialog').getByRole('button', { name, exact: true });

/** What axe finds on the page as it is. */
async function checkAccess(where) {
  await page.evaluate(AXE);
  const { violations } = await page.evaluate((tags) => axe.run(document, { runOnly: tags }), AXE_TAGS);
  const text = violations.map(({ id, nodes }) => `${id}: ${nodes.map((node) => `${node.html} ${node.failureSummary}`).join('; ')}`);
  assert.deepEqual(text, [], `accessibility of ${where}`);
}

try {
  await page.goto(`${addresses[0]}/`);
  await page.getByRole('heading', { name: 'Log in' }).waitFor();
  await checkAccess('the log-in');
  await page.getByLabel('Principal').fill(principal);
  await page.getByLabel('Password').fill('wrong');
  await button('Log in').click();
  await page.getByRole('alert').filter({ hasText: 'wrong' }).waitFor();
  await page.getByLabel('Password').fill(password);
  await button('Log in').click();
  await page.locator('.tiles').getByText(`${addresses.length} of ${addresses.length} members ready`).waitFor();
  await open('network');
  const members = page.getByRole('table', { name: 'Members' }).getByRole('row');
  await members.filter({ hasText: 'ready' }).nth(addresses.length - 1).waitFor();
  step('logged in, all members are ready');

  await checkPages(page, { step, open, button, inDialog, checkAccess }, addresses[0], { principal, password });

  await checkQueues(page, { step, open, button, inDialog, checkAccess }, addresses[0], { principal, password });

  await checkClients(page, { step, open, button, inDialog, checkAccess }, addresses, { principal, password });

  const serving = /You are on (\S+)\./.exec(await page.locator('body > header').innerText())[1];
  const nodes = await (await fetch(`${addresses[0]}/v1/nodes`)).json();
  const ending = addresses.indexOf(new URL(nodes.find((node) => node.name === serving).web).origin);
  const writer = await Writer.open(addresses.find((_, at) => at !== ending), principal, password);
  await writer.put(COUNTER, 'int64', '0');
  await writer.put('console/greeting', 'string', 'hello');

  await open(`topics?topic=${COUNTER}`);
  const detail = page.locator('.detail');
  await detail.getByRole('cell', { name: '0', exact: true }).waitFor();
  const writing = writer.count(COUNTER);
  await detail.locator('.value', { hasText: /^[1-9]\d+$/ }).waitFor();
  step('a value changes on the page');

  const stranded = await mqtt(addresses[ending], { principal, password }, { clientId: 'stranded', clean: false, protocolVersion: 4 });
  stranded.on('error', () => {});
  process.kill(processes[ending], 'SIGKILL');
  const header = page.locator('body > header');
  await header.filter({ hasNotText: `You are on ${serving}.` }).waitFor();
  const before = writer.last;
  while (writer.last < before + 100) await pause(50);
  writer.stop();
  await writing;
  await detail.locator('.value', { hasText: new RegExp(`^${writer.last}$`) }).waitFor();
  const values = await collect(page, '.detail');
  assert.deepEqual(values.map((value) => Number(value)), Array.from({ length: writer.last + 1 }, (_, at) => writer.last - at));
  step(`${serving} has ended: another node continues, and none of ${values.length} values is missing`);

  await open('overview');
  await page.getByRole('table', { name: 'Open alerts' }).getByText('QuorateNoSpareVoter').waitFor();
  await page.locator('.tiles').getByText('Degraded').waitFor();
  step('the overview has an alert');

  await open('network');
  const away = page.locator('tr.away', { hasText: 'unreachable since' });
  await away.filter({ hasText: serving }).waitFor();
  step('its row is grey, with the time');

  const links = page.getByRole('table', { name: 'Connections between members' }).getByRole('cell');
  await links.filter({ hasText: /^[\d.]+ ms$/ }).first().waitFor();
  await links.filter({ hasText: 'down since' }).first().waitFor();
  const leader = /Leader: (\S+)\./.exec(await header.innerText())[1];
  const next = nodes.map(({ name }) => name).find((name) => ![serving, leader].includes(name));
  await page.getByRole('combobox', { name: 'Member', exact: true }).selectOption(next);
  await button('Make it the leader …').click();
  await page.getByLabel(`Type ${next} to confirm`).fill(next);
  await inDialog('Make it the leader').click();
  await header.filter({ hasText: `Leader: ${next}.` }).waitFor();
  step('its connections are down, and another member is made the leader');

  await open('sessions?text=stranded');
  await page.getByRole('row', { name: 'stranded' }).getByRole('link').click();
  await page.getByText(`${serving} may have stopped. No report from ${serving}.`).waitFor();
  await stranded.endAsync(true);
  step('a session of the ended node is explained');

  await open('settings');
  await page.getByRole('table', { name: 'Node settings' }).getByRole('row', { name: 'client.listen' }).waitFor();
  await open('log?kind=line&text=Q-005');
  await page.getByRole('cell', { name: 'INFO Q-005', exact: true }).first().waitFor();
  step('settings and log lines of the nodes are shown');

  await open('topics?topic=console/greeting');
  await button('Set …').click();
  await page.getByLabel('Value (string)').fill('good day');
  await checkAccess('a dialog');
  await inDialog('Set').click();
  await detail.locator('.value', { hasText: 'good day' }).waitFor();
  assert.equal(await writer.get('console/greeting'), 'good day');
  step('a value is set');

  await button('Remove …').click();
  await page.getByRole('dialog', { name: 'Remove 1 topic' }).waitFor();
  await inDialog('Remove').click();
  await page.getByRole('dialog').waitFor({ state: 'detached' });
  assert.equal(await writer.get('console/greeting'), undefined);
  step('a topic is removed');

  if (env.QUORATE_SCREENSHOTS) mkdirSync(env.QUORATE_SCREENSHOTS, { recursive: true });
  for (const colorScheme of ['light', 'dark']) {
    await page.emulateMedia({ colorScheme });
    for (const place of PAGES) {
      await open(place);
      const [name] = place.split('?');
      await page.locator('.menu [aria-current=page]', { hasText: new RegExp(name, 'i') }).waitFor();
      // Tables and charts are drawn when the answers have arrived.
      await page.waitForTimeout(1000);
      if (env.QUORATE_SCREENSHOTS) {
        await page.screenshot({ path: join(env.QUORATE_SCREENSHOTS, `${PAGES.indexOf(place)}-${name}-${colorScheme}.png`) });
      }
      await checkAccess(`${place} in ${colorScheme}`);
    }
  }
  step('no violations of WCAG 2.2 AA, in both colour schemes');

  await open('network');
  const drained = /You are on (\S+)\./.exec(await header.innerText())[1];
  await page.getByRole('combobox', { name: 'Member', exact: true }).selectOption(drained);
  await button('Drain it …').click();
  await page.getByLabel(`Type ${drained} to confirm`).fill(drained);
  await inDialog('Drain').click();
  await header.filter({ hasNotText: `You are on ${drained}.` }).waitFor();
  await members.filter({ hasText: 'drained' }).waitFor();
  step(`${drained} is drained: another node serves the page`);
  assert.deepEqual(faults, []);
} catch (error) {
  if (env.QUORATE_SCREENSHOTS) {
    mkdirSync(env.QUORATE_SCREENSHOTS, { recursive: true });
    await page.screenshot({ path: join(env.QUORATE_SCREENSHOTS, 'failed.png') });
  }
  console.error(faults.join('\n'));
  throw error;
} finally {
  await browser.close();
}
