// Every page, while its node is killed and while the quorum is lost. QUORATE_SCREENSHOTS names a folder for pictures.

import assert from 'node:assert/strict';
import { join } from 'node:path';
import { test } from 'node:test';

import { startBrowser, startCluster, until } from '../stage.mjs';

const cluster = await startCluster(3);
const logIn = await startBrowser(cluster);
const writer = await cluster.connect();
await writer.set('orders/1', { id: 1, note: 'the first order' });
await cluster.cli('queues', 'put', 'billing', '--select', '?bills//');
await writer.publish('bills/1', { sum: 12 });
await writer.lock('first-lock');

/** Each page, and a text that it shows only when it has read its data. */
const PAGES = {
  overview: 'orders',
  network: 'voter',
  'topics?topic=orders/1': 'the first order',
  'topics?live=1': 'the first order',
  views: 'None.',
  queues: 'billing',
  'queues?name=billing&state=waiting': 'bills/1',
  sessions: 'ADMINISTRATOR',
  [`sessions?id=${writer.id}`]: 'Properties',
  locks: 'first-lock',
  log: 'session opened',
  security: 'ADMINISTRATOR',
  metrics: 'Updates per second',
  settings: 'client.listen',
};

const header = ({ page }) => page.locator('body > header');
const servingNode = async (tab) => /You are on (\S+)\./.exec(await header(tab).filter({ hasText: 'You are on' }).innerText())[1];

/** Opens each page. In a named situation, it also checks that the page fits a phone and a laptop. */
async function visitAll(tab, situation, check) {
  const { page } = tab;
  for (const [at, [place, text]] of Object.entries(PAGES).entries()) {
    const [name] = place.split('?');
    await tab.open(place);
    await page.locator('.menu [aria-current=page]', { hasText: new RegExp(name, 'i') }).waitFor();
    await check(page.locator('main').getByText(text).filter({ visible: true }).first(), place);
    for (const width of situation ? [390, 1280] : []) {
      await page.setViewportSize({ width, height: 800 });
      await until(`${place} fits ${width} px`, () => page.evaluate(() => document.documentElement.scrollWidth <= innerWidth));
      const folder = process.env.QUORATE_SCREENSHOTS;
      if (folder) await page.screenshot({ path: join(folder, `${situation}-${width}-${at}-${name}.png`), fullPage: true });
    }
  }
}

test('every page shows its data, also after its node was killed', async () => {
  const tab = await logIn('overview');
  await visitAll(tab, 'healthy', (data) => data.waitFor());
  const serving = await servingNode(tab);
  cluster.kill(serving);
  await tab.sees(`${serving} is unreachable.`);
  await visitAll(tab, undefined, async (data) => {
    await data.waitFor();
    await tab.page.locator('main:not(.stale)').waitFor();
  });

  await tab.sees(`No settings from ${serving}`);
  assert.ok(await tab.rows('Node settings').nth(1).locator('.changed').count() > 0, 'settings that differ come first');
  await tab.open('network');
  await tab.page.getByRole('combobox', { name: 'Member', exact: true }).selectOption('n2');
  await tab.button('Remove it …').click();
  assert.match(await tab.dialog.textContent(), /Voters3 → 2.*Live2 → 1.*NO QUORUM.*Type n2 to confirm/);
  await tab.close();
  await cluster.restart(serving);
});

test('no page looks healthy when the quorum is lost with its node, and all recover', async () => {
  const tab = await logIn('overview');
  const network = await tab.tab('network');
  await tab.sees('3 of 3 members ready');
  await network.sees('3 of 3 voters');
  assert.deepEqual([await servingNode(tab), await servingNode(network)], ['n1', 'n1']);
  cluster.kill('n1', 'n2');

  await tab.sees('This browser can reach n3. This browser cannot reach n1 and n2.');
  assert.match(await tab.page.locator('.tiles').innerText(), /Health\s+Unknown/);
  await tab.sees('Unknown, because no node answers.');
  await network.sees('unknown, because no node answers');
  assert.doesNotMatch(await network.page.locator('body').innerText(), /ready|3 of 3|Leader: n/);
  const late = await tab.tab('overview', 'n3');
  await late.sees('The cluster has no quorum.');
  await late.page.close();

  await visitAll(tab, 'outage', async (_, place) => {
    assert.match(await header(tab).innerText(), /Stale: this page's data was last confirmed at [\d:]+, .* ago/, place);
    assert.doesNotMatch(await tab.page.locator('main.stale').innerText(), /Healthy|Deadline|None\.|No obstacle/, place);
  });

  await cluster.restart('n1', 'n2');
  await tab.page.locator('main:not(.stale)').waitFor();
  await visitAll(tab, undefined, (data) => data.waitFor());
  await tab.close();
});

test('a change of the members is refused when another operator was faster', async () => {
  const tab = await logIn('network');
  await tab.sees('3 of 3 voters');
  await tab.rows('Members').filter({ hasText: 'ready' }).nth(2).waitFor();
  const leader = /Leader: (n\d)/.exec(await header(tab).filter({ hasText: /Leader: n\d/ }).innerText())[1];
  const [mine, theirs] = cluster.names.filter((name) => name !== leader);
  await tab.page.getByRole('combobox', { name: 'Member', exact: true }).selectOption(mine);
  await tab.button('Make it the leader …').click();
  await writer.read({ transfer_leadership: theirs });
  await header(tab).filter({ hasText: `Leader: ${theirs}.` }).waitFor();
  assert.match(await tab.confirm('Make it the leader', mine), /Refused\. The members or their states have changed/);
  await tab.close();
});
