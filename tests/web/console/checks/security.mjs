// The page Security: logins that end, changes that meet other changes or an outage, and answers that follow the rules.

import assert from 'node:assert/strict';
import { test } from 'node:test';

import { startBrowser, startCluster, until } from '../stage.mjs';

const cluster = await startCluster(3);
const logIn = await startBrowser(cluster);
const other = await cluster.connect();
const admin = await logIn('security');
const { page, dialog, button, confirm, rows, sees } = admin;
const editor = page.getByRole('textbox', { name: /^Script/ });
const PASSWORD = 'the first password';

let changes = 0;
/** Another operator applies a script. */
const apply = (...lines) => other.read({ change_security: { id: `${changes += 1}`, script: lines.join('\n') } });
const adding = (name, role) => `add principal "${name}" "${PASSWORD}" ["${role}"]`;
const rules = () => other.read({ security_rules: {} });
const rolesOf = async (name) => new RegExp(`^add principal "${name}" hash "[^"]*" (.*)$`, 'm').exec((await rules()).script)?.[1];
const lines = (name) => dialog.getByRole('region', { name }).locator('pre').textContent();

async function actOn(name, text) {
  await page.getByLabel('Principal', { exact: true }).fill(name);
  await button(text).click();
  await dialog.waitFor();
}

async function loadEditor(version = '') {
  await editor.fill('');
  await page.getByLabel('Version', { exact: true }).fill(version);
  await button('Edit the rules of this version').click();
  await until('the editor is loaded', () => editor.inputValue());
  return editor.inputValue();
}

test('a new password and a removal end every tab of the principal', async () => {
  await apply(adding('boss', 'ADMINISTRATOR'));
  const endsTabs = async (password, act) => {
    const first = await logIn('locks', { principal: 'boss', password });
    const second = await first.tab('locks', 'n3');
    await second.button('Log out').waitFor();
    await act();
    for (const tab of [first, second]) await tab.button('Log in').waitFor();
    await (await first.tab('locks', 'n2')).button('Log in').waitFor();
    await first.close();
  };
  const client = await cluster.connect({ principal: 'boss', password: PASSWORD, renewSession: false });
  const { session } = await client.read('session_info');
  await endsTabs(PASSWORD, async () => {
    await actOn('boss', 'Set password …');
    await dialog.getByText('Its other clients stay connected').waitFor();
    await dialog.getByLabel('New password').fill('the second password');
    assert.match(await confirm('Set'), /console logins have ended/);
  });
  assert.equal((await client.read('session_info')).session, session);
  let isClosed = false;
  client.addEventListener('closed', () => { isClosed = true; });
  await endsTabs('the second password', async () => {
    await actOn('boss', 'Remove …');
    assert.match(await confirm('Remove', 'boss'), /Removed 1 principal/);
  });
  await until('the client is closed', () => isClosed);
});

test('a change of the own password is not called refused when it ends the login', async () => {
  await apply(adding('self', 'ADMINISTRATOR'));
  const own = await logIn('security?principal=self', { principal: 'self', password: PASSWORD });
  await own.button('Set password …').click();
  await own.dialog.getByText('you will be logged out').waitFor();
  await own.dialog.getByLabel('New password').fill('the second password');
  await own.button('Set').click();
  await own.button('Log in').waitFor();
  await own.page.locator('.results .waiting').waitFor({ state: 'detached' });
  assert.doesNotMatch((await own.results.allTextContents()).join(), /Refused/);
  await cluster.connect({ principal: 'self', password: 'the second password' });
  await own.close();
});

test('the editor loads the current rules, and shows what a replacement removes', async () => {
  const version = await apply(adding('kept', 'CLIENT'));
  const text = await loadEditor();
  assert.equal(text, (await rules()).script);
  await button('Apply …').click();
  await sees('The script does not differ from the rules.');

  await loadEditor(`${version - 1}`);
  await button('Apply …').click();
  assert.match(await lines('Removed lines'), /^add principal "kept" [^\n]*$/);
  await dialog.getByText('It removes 1 principal, whose sessions end: kept.').waitFor();
  await button('Replace').click();
  assert.equal(await dialog.getByLabel('to confirm').evaluate((input) => input.validity.valid), false);
  assert.equal((await rules()).version, version);
  assert.match(await confirm('Replace', 'remove 1'), /removed 1 principal/);
  assert.equal(await rolesOf('kept'), undefined);
});

test('a replacement does not revert what has changed since the editor was loaded', async () => {
  await apply(adding('backdoor', 'ADMINISTRATOR'), 'set "BOTH" path "a" permissions [READ_TOPIC UPDATE_TOPIC]');
  const mine = 'set "BOTH" path "a" permissions []';
  const text = `# my note\n${(await loadEditor()).replace(/set "BOTH" path.*/, mine)}`;
  await editor.fill(text);
  const version = await apply('remove principal "backdoor"', adding('newhire', 'CLIENT'), 'set "BOTH" path "a" permissions [READ_TOPIC]');
  await sees(`The rules have version ${version}.`);
  await button('Apply …').click();
  await sees('so your change was not made');
  await button('Edit the rules of this version').click();
  await sees('The editor has text that you have not applied.');
  assert.equal(await editor.inputValue(), text);
  await button(`Continue with version ${version}`).click();
  await button('Apply …').click();
  assert.deepEqual([await lines('Removed lines'), await lines('Added lines')], ['set "BOTH" path "a" permissions [READ_TOPIC]', mine]);

  const later = await apply(adding('late', 'CLIENT'));
  assert.match(await confirm('Replace'), /Refused.*Your input is kept/);
  await button('Close').click();
  await button(`Continue with version ${later}`).click();
  assert.match(await editor.inputValue(), /^# my note\n/);
  await button('Apply …').click();
  assert.match(await confirm('Replace'), new RegExp(`version ${later + 1}`));
  assert.deepEqual([await rolesOf('backdoor'), await rolesOf('newhire'), await rolesOf('late')], [undefined, '["CLIENT"]', '["CLIENT"]']);
  assert.ok((await rules()).script.includes(mine));
});

test('a change of roles does not revert a demotion', async () => {
  await apply(adding('ann', 'ADMINISTRATOR'));
  await rows('Principals').filter({ hasText: 'annADMINISTRATOR' }).waitFor();
  await actOn('ann', 'Change roles …');
  await dialog.getByLabel('Roles').fill('ADMINISTRATOR\nDEVICE');
  const version = await apply('assign roles "ann" ["OPERATOR"]');
  for (let tries = 0; tries < 2; tries += 1) assert.match(await confirm('Change'), /Refused/);
  assert.equal(await rolesOf('ann'), '["OPERATOR"]');
  await button(`Continue with version ${version}`).click();
  await confirm('Change');
  assert.deepEqual((await rolesOf('ann')).match(/\w+/g).sort(), ['DEVICE', 'OPERATOR']);
});

test('the answer follows the rules and the question', async () => {
  await sees(`The rules have version ${await apply(adding('dev', 'SENSOR'))}.`);
  await admin.open('security?principal=dev&permission=READ_TOPIC&path=plant/b/cmd');
  await sees('No, dev may not READ_TOPIC at plant/b/cmd');
  await editor.fill('set "SENSOR" path "plant" permissions [READ_TOPIC]');
  await button('Apply …').click();
  await confirm('Apply');
  await sees('Yes, dev may READ_TOPIC at plant/b/cmd');
  await apply('remove principal "dev"');
  await sees('error 406');
  await page.getByLabel('May', { exact: true }).fill('admin');
  await button('Ask').click();
  await sees('Yes, admin may');
  await rows('Principals').getByRole('link', { name: 'ann' }).click();
  await page.getByText('Yes, admin may').waitFor({ state: 'hidden' });
});

test('roles are split at commas, and doubtful roles and names are pointed out first', async () => {
  await apply('limit each identity with role "LIMITED" to 10 connections');
  await button('Add a principal …').click();
  const [name, roles] = [dialog.getByLabel('Name'), dialog.getByLabel('Roles')];
  await dialog.getByLabel('Password').fill(PASSWORD);
  await name.fill('bob ');
  assert.match(await name.evaluate((input) => input.validationMessage), /Remove the spaces/);
  await name.fill('bob');
  await roles.fill('operator');
  await dialog.getByText(/"OPERATOR".*error 405/).waitFor();
  await roles.fill('OPERATER, LIMITED');
  await dialog.getByText('the role "OPERATER" has no permissions').waitFor();
  await dialog.getByText('the role "LIMITED" has limits but no permissions').waitFor();
  await roles.fill('OPERATOR, CLIENT');
  await confirm('Add');
  assert.deepEqual((await rolesOf('bob')).match(/"[^"]*"/g).sort(), ['"CLIENT"', '"OPERATOR"']);
});

test('an operator reads a whole script, and is offered no change', async () => {
  const script = Array.from({ length: 40 }, (_, at) => `set "WIDE" path "wide/${at}" permissions [READ_TOPIC]`);
  await apply(adding('viewer', 'OPERATOR'));
  const version = await apply(...script);
  const viewer = await logIn('security', { principal: 'viewer', password: PASSWORD });
  await viewer.rows('Changes').getByRole('link', { name: `${version}`, exact: true }).click();
  assert.equal(await viewer.page.locator('.detail pre').textContent(), script.join('\n'));
  await until('the buttons are hidden', async () => await viewer.page.getByRole('button', { name: /…|^Check$|^Edit/ }).count() === 0);
  await viewer.close();
});

test('a removal during an outage is made once, although its dialog was closed', async () => {
  const version = await apply(adding('leaver', 'CLIENT'));
  await rows('Principals').filter({ hasText: 'leaver' }).waitFor();
  await actOn('leaver', 'Remove …');
  await dialog.getByLabel('to confirm').fill('leaver');
  // The outage lasts until the console has had to send the change again.
  await page.evaluate(() => {
    const { send } = WebSocket.prototype;
    globalThis.ids = [];
    WebSocket.prototype.send = function record(text) {
      globalThis.ids.push(...Array.from(`${text}`.matchAll(/remove principal.*?"id":"(\d+)"/g), ([, id]) => id));
      send.call(this, text);
    };
  });
  cluster.kill('n2', 'n3');
  await button('Remove').click();
  await button('Close').click();
  await until('the change is repeated', () => page.evaluate(() => globalThis.ids.length > 1));
  assert.match(await admin.results.first().textContent(), /not answered yet/);
  await cluster.restart('n2', 'n3');
  await until('the change has a result', async () => !/not answered yet/.test(await admin.results.first().textContent()));
  assert.match(await admin.results.first().textContent(), new RegExp(`Removed 1 principal.*version ${version + 1}\\.`));
  assert.equal(await page.evaluate(() => new Set(globalThis.ids).size), 1);
  assert.deepEqual([await rolesOf('leaver'), (await rules()).version], [undefined, version + 1]);
});
