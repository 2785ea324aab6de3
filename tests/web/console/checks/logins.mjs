// A logout ends every tab, also after a failover and without a quorum.

import assert from 'node:assert/strict';
import { test } from 'node:test';

import { startBrowser, startCluster, until } from '../stage.mjs';

const cluster = await startCluster(3);
const logIn = await startBrowser(cluster);

const asksForLogin = ({ page }) => page.getByRole('heading', { name: 'Log in' }).waitFor();

/** A function that says whether a copy of the tab's present cookie is refused. */
async function copyCookie({ page }) {
  const cookie = (await page.context().cookies()).map(({ name, value }) => `${name}=${value}`).join('; ');
  const status = async () => (await fetch(`${cluster.url('n3')}/v1/topics?select=%3Fa`, { headers: { cookie } })).status;
  await until('the cookie is accepted', async () => await status() === 200);
  return async () => await status() === 401;
}

test('a logout ends the other tabs, and the sessions of a copied cookie', async () => {
  const first = await logIn('overview');
  const second = await first.tab('security', 'n2');
  await second.button('Log out').waitFor();
  const other = await logIn('overview');
  await other.page.context().addCookies(await first.page.context().cookies());
  await other.page.reload();
  await other.button('Log out').waitFor();
  const isRefused = await copyCookie(first);

  await first.button('Log out').click();
  await first.sees('The login has ended.');
  for (const tab of [first, second, other]) await asksForLogin(tab);
  await until('the cookie is refused', isRefused);

  await first.page.getByLabel('Principal').fill('admin');
  await first.page.getByLabel('Password').fill(cluster.password);
  await first.button('Log in').click();
  await first.sees('members ready');
  await Promise.all([first.close(), other.close()]);
});

test('a login withdraws the cookie that it replaces', async () => {
  const tab = await logIn('overview');
  const isRefused = await copyCookie(tab);
  const body = JSON.stringify({ principal: 'admin', password: cluster.password });
  await tab.page.evaluate(async (sent) => (await fetch('/v1/login', { method: 'POST', body: sent })).ok, body);
  await until('the cookie is refused', isRefused);
  await tab.close();
});

test('a logout works after the node of the page has ended', async () => {
  const tab = await logIn('overview');
  const isRefused = await copyCookie(tab);
  cluster.kill('n1');
  await tab.sees('n1 is unreachable.');
  await tab.button('Log out').click();
  await tab.sees('The login has ended.');
  await until('the cookie is refused', isRefused);
  await tab.button('Log in').click();
  await tab.sees('This browser can reach n2, n3.');
  await tab.close();
  await cluster.restart('n1');
});

test('a logout without a quorum ends the tabs at once, and the login when the quorum returns', async () => {
  const first = await logIn('overview');
  const second = await first.tab('topics');
  await second.button('Log out').waitFor();
  const isRefused = await copyCookie(first);
  cluster.kill('n2', 'n3');
  await first.sees('There is no quorum.');
  await first.button('Log out').click();
  for (const tab of [first, second]) await asksForLogin(tab);
  assert.match(await first.results.first().innerText(), /Log out: Sent, but not answered yet/);
  await cluster.restart('n2', 'n3');
  await first.sees('The login has ended.');
  await until('the cookie is refused', isRefused);
  await first.close();
});

test('an operator is offered no change that the cluster would refuse', async () => {
  const admin = await cluster.connect();
  await admin.read({ change_security: { id: '1', script: 'add principal "olga" "a long password" ["OPERATOR"]', replaces: false, check: false } });
  const tab = await logIn('network', { principal: 'olga', password: 'a long password' });
  for (const [place, data] of [['network', 'voter'], ['security', 'ADMINISTRATOR'], ['sessions', 'OPERATOR']]) {
    await tab.open(place);
    await tab.sees(data);
    assert.deepEqual(await tab.page.getByRole('button', { name: /…$/ }).allInnerTexts(), [], place);
  }
  await tab.close();
});
