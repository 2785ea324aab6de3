// The page Topics: what it shows while topics change, and that a change does what its dialog has shown.

import assert from 'node:assert/strict';
import { test } from 'node:test';

import { startBrowser, startCluster, until } from '../stage.mjs';

const cluster = await startCluster(1);
const other = await cluster.connect();
const logIn = await startBrowser(cluster);
const { page, dialog, open, button, rows, sees, confirm } = await logIn('topics');
const detail = page.locator('.detail');
const item = (path) => page.locator(`[role=treeitem][title="${path}"]`);
const put = (path, type, value) => other.command({ set_topic: { path, specification: { type }, value: { [type]: value } } });
const add = (path, type) => other.command({ add_topic: { path, specification: { type } } });
const drop = (path) => other.command({ remove_topics: { selector: `>${path}` } });
const fetched = async (selector) => (await other.read({ fetch: { selector, values: 0 } })).rows;
const paths = async (selector) => (await fetched(selector)).map((row) => row.path);
const valueOf = async (path) => (await fetched(`>${path}`))[0].value;

/** Opens a new page Topics. */
async function visit(parameters) {
  await page.keyboard.press('Escape');
  await open('locks');
  await page.getByRole('heading', { name: 'Locks', level: 1 }).waitFor();
  await open(`topics?${new URLSearchParams(parameters)}`);
  await page.getByLabel('Selector').waitFor();
}

async function openSet(topic, text) {
  await visit({ topic });
  await button('Set …').click();
  await dialog.getByRole('textbox').fill(text);
}

async function openRemoval(selector) {
  await visit({});
  await page.getByLabel('Selector').fill(selector);
  await button('Remove all of these …').click();
}

test('Set is refused after another operator has set the topic, whether it had a value, null or none', async () => {
  await Promise.all([put('set/value', 'string', 'old'), put('set/null', 'string', null), add('set/none', 'string')]);
  for (const path of ['set/value', 'set/null', 'set/none']) {
    await openSet(path, 'mine');
    await put(path, 'string', 'theirs');
    assert.match(await confirm('Set'), /Refused\. Somebody has changed this topic/);
    assert.equal(await valueOf(path), 'theirs');
  }
  await dialog.getByRole('checkbox').uncheck();
  assert.match(await confirm('Set'), /Set 1 topic/);
  assert.equal(await valueOf('set/none'), 'mine');
});

test('an open topic follows its removal and its new type, and Set does not reach the new topic', async () => {
  await visit({ topic: 'retyped' });
  await sees('There is no topic at this path.');
  await add('retyped', 'int64');
  await button('Set …').click();
  await dialog.getByLabel('Value (int64)').fill('5');
  await drop('retyped');
  await add('retyped', 'string');
  assert.match(await confirm('Set'), /Refused\. Somebody has removed or replaced/);
  assert.equal(await valueOf('retyped'), undefined);
  await button('Close').click();
  await detail.getByText('string', { exact: true }).waitFor();
  await button('Set …').click();
  await dialog.getByLabel('Value (string)').fill('hello');
  assert.match(await confirm('Set'), /Set 1 topic/);
  await detail.locator('.value', { hasText: 'hello' }).waitFor();
});

test('a removal takes the selector in the box, and removes only the topics of its preview', async () => {
  const odd = ['gone/#', 'gone/>a', 'gone/.*', 'gone/a b ', ...Array.from({ length: 300 }, (_, at) => `gone/${'ü'.repeat(20)}${at}`)];
  await Promise.all([...odd, 'stays'].map((path) => add(path, 'json')));
  await openRemoval('?gone//');
  await page.getByRole('dialog', { name: 'Remove 304 topics' }).waitFor();
  await Promise.all([add('gone/late', 'json'), add('gone/#/below', 'json'), drop('gone/.*')]);
  assert.match(await confirm('Remove', '304'), /Removed 303 topics\. Skipped 1\./);
  assert.deepEqual(await paths('#?gone//////>stays'), ['gone/#/below', 'gone/late', 'stays']);
});

test('a removal of nothing is no success', async () => {
  await openRemoval('?nothing//');
  await sees('No topic matches ?nothing//');
  assert.equal(await dialog.count(), 0);
  await add('brief', 'json');
  await openRemoval('>brief');
  await dialog.waitFor();
  await drop('brief');
  assert.match(await confirm('Remove'), /Refused\. No topic was removed/);
});

test('a derived topic names its view and its source, and a removal says why it stays', async () => {
  await put('source/a', 'int64', 1);
  await other.command({ put_view: { name: 'mirror', specification: 'map ?source/ to copy/<path(1)>' } });
  await until('the view has its topic', async () => (await paths('?copy//')).length === 1);
  await openRemoval('?copy//');
  await sees('1 topic cannot be removed, being derived by a view');
  await visit({ topic: 'copy/a' });
  assert.equal(await detail.getByRole('link', { name: 'mirror' }).getAttribute('href'), '#views');
  await detail.getByRole('link', { name: 'source/a' }).click();
  await detail.getByRole('heading', { name: 'source/a' }).waitFor();
});

test('the tree follows topics that are added, set and removed', async () => {
  await Promise.all([put('c/fr', 'string', 'Paris'), put('c/it', 'string', 'Rome')]);
  await visit({});
  await item('c').filter({ hasText: '2 topics' }).click();
  await item('c/fr').filter({ hasText: 'Paris' }).waitFor();
  await Promise.all([drop('c/fr'), put('c/new', 'string', 'York'), put('c/newer', 'string', 'Bath'), put('c/it', 'string', 'Milan')]);
  await item('c/fr').waitFor({ state: 'detached' });
  await item('c/new').filter({ hasText: 'York' }).waitFor();
  await item('c/it').filter({ hasText: 'Milan' }).waitFor();
  await item('c').filter({ hasText: '3 topics' }).waitFor();
});

test('Add explains what it refuses, and opens the new topic in the tree', async () => {
  await add('new/taken', 'json');
  await visit({ topic: 'new/taken' });
  await button('Add a topic …').click();
  const attempt = async (path, type, value, properties = '') => {
    await dialog.getByLabel('Path').fill(path);
    await dialog.getByRole('combobox').selectOption(type);
    await dialog.locator('textarea').first().fill(value);
    await dialog.locator('textarea').last().fill(properties);
    return confirm('Add');
  };
  for (const [type, value] of [['json', ''], ['json', '1'], ['string', '']]) assert.match(await attempt('new/taken', type, value), /already exists/);
  assert.match(await attempt('new/a/b', 'binary', 'hello world'), /not base64/);
  assert.match(await attempt('new/a/b', 'int64', '4503599627370497.5'), /not an int64/);
  assert.match(await attempt('new/a/b', 'json', '{a}'), /not valid JSON/);
  assert.match(await attempt('new/a/b', 'json', '1', 'CONFLATION'), /“CONFLATION” is not a property/);
  assert.deepEqual(await paths('?new//'), ['new/taken']);
  assert.match(await attempt('new/a/b', 'binary', 'aGk=', 'CONFLATION=off'), /Added 1 topic/);
  await item('new/a/b').and(page.locator('[aria-selected=true]')).waitFor();
  await item('new/taken').waitFor();
  await button('Binary as text').click();
  await detail.locator('.value', { hasText: /^hi$/ }).waitFor();
  await rows('Values').getByRole('cell', { name: 'hi', exact: true }).waitFor();
});

test('the history is found behind much of the log, and each member of a past value can be opened', async () => {
  await put('past', 'json', Object.fromEntries(Array.from({ length: 250 }, (_, at) => [`m${at}`, `v${at}`])));
  await put('past', 'json', 'now');
  // A node searches 16 MiB of the log for one answer.
  for (let at = 0; at < 20; at += 1) await put('filler', 'string', crypto.getRandomValues(new BigUint64Array(8000)).join('').repeat(6));
  await visit({ topic: 'past' });
  await rows('Values').filter({ hasText: '"m0"' }).getByRole('cell').first().click();
  await dialog.getByRole('button', { name: 'Show 50 more of 250' }).click();
  await dialog.getByText('m249: "v249"').waitFor();
  await button('Close').click();
  await detail.locator('dl').filter({ hasText: /Last set[\d -]*\d\d:\d\d:\d\d/ }).waitFor();
});

test('what is copied for a shell has the value as it is, and the condition', async () => {
  const copied = async (name) => {
    await page.evaluate(() => navigator.clipboard.writeText(''));
    await dialog.getByRole('button', { name }).click();
    const text = () => page.evaluate(() => navigator.clipboard.readText());
    await until('the command is copied', text);
    return text();
  };
  await put("it's", 'string', 'old');
  const [{ version }] = await fetched(">it's");
  await openSet("it's", '@file');
  assert.equal(await copied('Copy as CLI'), `printf %s '{"steps":[{"set":"it'\\''s","ifVersion":"${version}","value":"@file"}]}' | quorate topics transact -`);
  assert.equal(await copied('Copy as curl'), `curl -u admin -X PUT -H 'If-Match: "${version}"' --data-raw '@file' '${cluster.url()}/v1/topics/it'\\''s'`);
  await dialog.getByRole('checkbox').uncheck();
  await dialog.getByRole('textbox').fill('--null');
  assert.equal(await copied('Copy as CLI'), "quorate topics set -- 'it'\\''s' --null");
});

test('on a phone, a topic opens in view', async () => {
  await Promise.all(Array.from({ length: 40 }, (_, at) => put(`phone/${at}`, 'int64', at)));
  const phone = await logIn('topics?select=%3Fphone%2F%2F', { viewport: { width: 390, height: 700 } });
  await phone.page.getByRole('treeitem').click();
  await phone.page.locator('[title="phone/0"]').click();
  await phone.page.waitForFunction(() => globalThis.document.querySelector('.detail .value')?.getBoundingClientRect().bottom < globalThis.innerHeight);
  await phone.close();
});

test('live values are counted, and end at a number of topics', async () => {
  const fill = async (first, end) => {
    for (let at = first; at < end; at += 250) await Promise.all(Array.from({ length: 250 }, (_, place) => put(`many/${at + place}`, 'int64', 0)));
  };
  await fill(0, 250);
  await visit({ live: '1', select: '?many//' });
  await sees(/^Topics: 250$/);
  await fill(250, 10_000);
  await sees(/^Topics: 10,000$/);
  assert.equal(await page.getByText('Choose a narrower selector').count(), 0);
  await put('many/more', 'int64', 0);
  await sees('Choose a narrower selector');
});

test('a removal leaves a topic that has replaced the previewed one, and a second Enter does not confirm it', async () => {
  await put('again/x', 'int64', 1);
  await visit({ topic: 'again/x' });
  await button('Remove …').press('Enter');
  await dialog.waitFor();
  await page.keyboard.press('Enter');
  await dialog.waitFor({ state: 'detached' });
  assert.equal(await valueOf('again/x'), 1);

  await button('Remove …').click();
  await dialog.waitFor();
  await drop('again/x');
  await put('again/x', 'int64', 2);
  assert.match(await confirm('Remove'), /No topic was removed/);
  assert.equal(await valueOf('again/x'), 2);
});

test('a topic that a branch mapping hides is neither set nor removed', async () => {
  await Promise.all([put('real/a', 'string', 'hidden'), put('mapped/a', 'string', 'shown')]);
  await cluster.cli('session-trees', 'put', 'real', '--row', '$Principal is "admin" => mapped');
  await openSet('real/a', 'typed');
  await dialog.getByRole('checkbox').uncheck();
  assert.match(await confirm('Set'), /Refused.*branch mapping/);
  await button('Close').click();
  await button('Remove …').click();
  assert.match(await confirm('Remove'), /No topic was removed/);
  await cluster.cli('session-trees', 'put', 'real', '--row', '$Principal is "nobody" => mapped');
  await until('the real topic is visible', async () => await valueOf('real/a') === 'hidden');
});
