// The pages Sessions and Log.

import assert from 'node:assert/strict';
import { after, test } from 'node:test';

import { mqtt } from '../clients.mjs';
import { startBrowser, startCluster, until } from '../stage.mjs';

const password = 'the password of this test';
const cluster = await startCluster(3);
const logIn = await startBrowser(cluster);
const admin = await cluster.connect();
let scripts = 0;
const apply = (script) => admin.read({ change_security: { id: `${++scripts}`, script } });
await apply(`
set "PUMP" default path permissions [SELECT_TOPIC READ_TOPIC]
set "PUMP" path "fleet/7/cmd" permissions [SELECT_TOPIC]
set "PUMP" path "payroll" permissions []
set "PUMP" path "keys" permissions []
set "WATCHER" permissions [VIEW_SESSION VIEW_SERVER]
set "WATCHER" default path permissions [SELECT_TOPIC READ_TOPIC]
add principal "pumps" "${password}" ["PUMP"]
add principal "watcher" "${password}" ["WATCHER"]`);
for (const path of ['fleet/7/config', 'news/today']) await cluster.cli('topics', 'add', path, 'string');

const devices = [];
after(() => devices.forEach((one) => one.end(true)));
async function device(clientId, node = 'n1') {
  const client = await mqtt(cluster.url(node), { principal: 'pumps', password }, { clientId });
  devices.push(client.on('error', () => {}));
  return client;
}
const found = async (text) => (await admin.read({ find_sessions: { text, page: {} } })).sessions.map(({ info }) => info.session);
const closeElsewhere = async (text) => admin.command({ control_sessions: { sessions: await found(text), control: 'close' } });

const view = await logIn('sessions');
const { page, dialog, open, button, rows, sees, confirm } = view;
const findings = (of = page) => of.getByRole('list', { name: 'Findings' }).getByRole('listitem');
const finding = (hasText) => findings().filter({ hasText });
const inspect = async (clientId, more = '', through = view) => through.open(`sessions?id=${(await found(clientId))[0]}${more}`);

test('a rule for a part of a filter is a warning, and the check of a topic follows the rules', async () => {
  await (await device('Divided')).subscribeAsync('fleet/7/#');
  await inspect('Divided', '&topic=fleet/7/cmd');
  await finding('A rule forbids a part of the branch of “fleet/7/#”').waitFor();
  await sees('It may not read this topic');
  assert.equal(await finding('No obstacle').count(), 0);
  await apply('set "PUMP" path "fleet/7/cmd" permissions [SELECT_TOPIC READ_TOPIC]');
  await finding('No obstacle').waitFor();
  assert.match(await page.getByRole('list', { name: 'Topic check' }).innerText(), /It may read this topic/);
});

test('an operator who cannot see the rules gets no green box and no buttons', async () => {
  await (await device('Unchecked')).subscribeAsync('news/#');
  const watcher = await logIn('sessions', { principal: 'watcher', password });
  await watcher.rows('Sessions').filter({ hasText: 'Unchecked' }).waitFor();
  assert.equal(await watcher.button('Close all of these …').count(), 0);
  await inspect('Unchecked', '', watcher);
  await watcher.sees('The rules were not checked');
  assert.deepEqual([await findings(watcher.page).count(), await watcher.button('Close …').count()], [1, 0]);
  await watcher.close();
});

test('each refused filter is named until it is granted, and a disconnection names the last one', async () => {
  const pump = await device('Refused');
  for (const filter of ['payroll/+', 'keys/#']) await assert.rejects(pump.subscribeAsync(filter));
  await inspect('Refused');
  await finding(/subscription to keys\/#.*subscribes again/).waitFor();
  assert.deepEqual([await finding('Refused at').count(), await finding('subscription to payroll/+').count()], [2, 1]);
  await apply('set "PUMP" path "keys" permissions [SELECT_TOPIC READ_TOPIC]');
  await finding(/until it subscribes again, even if the rules now allow it.*keys\/#/).waitFor();
  await pump.subscribeAsync('keys/#');
  await finding('subscription to keys/#').waitFor({ state: 'detached' });
  await pump.endAsync();
  await sees('The session has ended.');
  await rows('Recent disconnections').filter({ hasText: /the client disconnected, after a refusal: subscription to payroll\/\+.*SELECT_TOPIC/ }).waitFor();

  await open('log?kind=line&text=client_id="Refused"');
  const line = rows('Newest first').filter({ hasText: 'Q-412' }).first();
  assert.equal(await line.evaluate((row) => row.getBoundingClientRect().right <= row.ownerDocument.documentElement.clientWidth && [...row.cells].every((cell) => cell.scrollWidth <= cell.clientWidth)), true);
});

test('the dialog names the sessions that the box finds, and closes only those, whatever changes meanwhile', async () => {
  for (const name of ['Pump-A-1', 'Pump-B-1', 'Pump-B-2']) await device(name);
  await open('sessions');
  await rows('Sessions').filter({ hasText: 'Pump-A-1' }).waitFor();
  await page.getByLabel('Search').fill('Pump-Z');
  await button('Close all of these …').click();
  await sees('There is nothing to close');
  await page.getByLabel('Search').fill('Pump-B');
  await button('Close all of these …').click();
  await dialog.waitFor();
  assert.deepEqual((await dialog.getByRole('listitem').allInnerTexts()).sort(), ['Pump-B-1 of pumps', 'Pump-B-2 of pumps']);
  await device('Pump-B-3');
  await closeElsewhere('Pump-B-2');
  assert.equal(await confirm('Close', '2'), 'Close 2 sessions: Closed 1 session. 1 had already ended.');
  assert.deepEqual(await Promise.all(['Pump-A-1', 'Pump-B-1', 'Pump-B-3'].map(async (name) => (await found(name)).length)), [1, 0, 1]);

  await inspect('Pump-B-3');
  await button('Close …').click();
  await closeElsewhere('Pump-B-3');
  assert.match(await confirm('Close'), /Refused\. This session has already ended/);
  await page.keyboard.press('Escape');
});

test('the log finds a client by its identifier, and gives reasons as words', async () => {
  // The node reads only a part of a long log for one answer.
  for (let at = 0; at < 150; at += 1) await admin.command({ control_sessions: { sessions: ['0000000000000007'], control: 'close' } });
  await device('Pump-C-0019');
  await closeElsewhere('Pump-C-0019');
  await open('locks');
  await page.getByRole('heading', { name: 'Locks', level: 1 }).waitFor();
  await open('log?text=pump-c-0019');
  await rows('Newest first').first().waitFor();
  assert.equal(await rows('Newest first').filter({ hasText: 'session opened' }).count(), 1);
  for (const hasText of [/session opened.*Pump-C-0019/, /session closed by an operator.*Pump-C-0019/, /adminclose session.*Pump-C-0019/]) {
    await rows('Newest first').filter({ hasText }).waitFor();
  }
  assert.equal(await rows('Newest first').filter({ hasNotText: 'Pump-C-0019' }).count(), 1);
});

test('a bad identifier is explained, and the largest users have units', async () => {
  await open('sessions?id=zzz');
  await sees('“zzz” is no session identifier');
  await open('sessions');
  await button('Largest users').click();
  await rows('Largest users').filter({ hasText: /^session_bytespumps–[\d.,]+ (B|KiB)[\d.,]+ (B|KiB)$/ }).waitFor();
  assert.equal(await page.getByRole('heading', { name: 'Largest users' }).count(), 1);
});

test('a search continues through empty pages', async () => {
  const searched = await page.evaluate(async () => {
    const { findSessions } = await import('/console/parts/lags.mjs');
    const pages = { first: { sessions: [], next: 'a' }, a: { sessions: [], next: 'b' }, b: { sessions: ['found'] } };
    return (await findSessions(async (query) => pages[query.find_sessions.page.after ?? 'first'], { text: 'x' })).sessions;
  });
  assert.deepEqual(searched, ['found']);
});

test('the audit trail says whether a transfer of leadership has succeeded', async () => {
  await admin.read({ transfer_leadership: 'n1' });
  cluster.kill('n3');
  await until('the transfer is refused', () => admin.read({ transfer_leadership: 'n3' }).then(() => assert.fail('n3 is dead'), ({ code }) => code === 703));
  await open('log?kind=audit&text=leadership');
  await sees('done: transfer leadership to n1');
  await sees(/failed: transfer leadership to n3: \w+/);
  assert.equal(await page.getByText('done: transfer leadership to n3').count(), 0);
});

test('old data claims neither a connection nor the absence of obstacles', async () => {
  await (await device('Healthy')).subscribeAsync('news/#');
  await inspect('Healthy');
  await finding('No obstacle').waitFor();
  await sees(/^Connected$/);
  cluster.kill('n1', 'n2');
  await finding('The present state is unknown').waitFor();
  assert.deepEqual([await finding('No obstacle').count(), await page.getByText(/^Connected$/).count()], [0, 0]);
  await cluster.restart('n1', 'n2', 'n3');
});
