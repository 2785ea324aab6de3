// Values keep their digits, key order and line ends from the node to the screen and back, in Chromium and in Firefox.
// Playwright cannot drive Debian's Firefox, so this file uses puppeteer-core. Variables: CHROMIUM and FIREFOX, by default those on PATH.

import assert from 'node:assert/strict';
import { execFileSync } from 'node:child_process';
import { test } from 'node:test';

import { load } from '../../browser.mjs';
import { startCluster, until } from '../stage.mjs';

const installed = (name) => execFileSync('sh', ['-c', `command -v ${name}`], { encoding: 'utf8' }).trim();
const BROWSERS = {
  Chromium: () => ({ executablePath: process.env.CHROMIUM ?? installed('chromium'), args: ['--no-sandbox', '--disable-gpu', '--disable-component-update'] }),
  Firefox: () => ({ browser: 'firefox', executablePath: process.env.FIREFOX ?? installed('firefox-esr') }),
};
const ACCOUNT = '{\r\n  "404": 1234567890123456789,\r\n  "200": 1.10,\r\n  "404": "1",\r\n  "limit": 100\r\n}\r\n';
const ON_ONE_LINE = '{"404":1234567890123456789,"200":1.10,"404":"1","limit":100}';
const MEMBERS = '{4}404: 1234567890123456789200: 1.10404: "1"limit: 100';

const cluster = await startCluster(3);
const authorization = `Basic ${btoa(`admin:${cluster.password}`)}`;

/** Reads or writes the bytes of a topic on a node that no test kills. */
async function rest(path, options) {
  let answer;
  await until('the cluster has a quorum', async () => {
    answer = await fetch(`${cluster.url('n3')}/v1/topics/${path}`, { headers: { authorization }, ...options });
    return answer.status !== 503;
  });
  const text = await answer.text();
  assert.ok(answer.ok, text);
  return text;
}
const put = (path, type, body) => rest(`${path}?type=${type}`, { method: 'PUT', body });

for (const [name, options] of Object.entries(BROWSERS)) {
  test(name, async (context) => {
    const browser = await load('puppeteer-core').launch({ ...options(), timeout: 120_000, defaultViewport: { width: 1280, height: 800 } });
    context.after(() => browser.close());
    const page = await browser.newPage();
    page.setDefaultTimeout(60_000);
    const faults = [];
    // Firefox also reports each failed connection to the killed node as an error of the page.
    page.on('pageerror', (error) => /ws:\/\/|CORS request did not succeed/.test(error) || faults.push(String(error)));
    const texts = (selector) => page.$$eval(selector, (all) => all.filter((one) => one.checkVisibility()).map((one) => one.textContent));
    const sees = (selector, text) => until(`${selector} has ${text}`, async () => (await texts(selector)).some((one) => one.includes(text)));
    const open = (parameters) => page.evaluate((hash) => { globalThis.location.hash = hash; }, `topics?${new URLSearchParams(parameters)}`);
    const click = async (selector, text) => {
      await sees(selector, text);
      await page.$$eval(selector, (all, wanted) => all.find((one) => one.textContent.includes(wanted)).click(), text);
    };

    /** Replaces a part of the value in the dialog Set, and returns the result. */
    async function set(topic, part = '', replacement = '') {
      await open({ topic });
      await sees('.detail > h2', topic);
      await click('.detail button', 'Set …');
      await page.waitForSelector('dialog textarea');
      if (part) await page.$eval('dialog textarea', (input, ...words) => { input.value = input.value.replace(...words); }, part, replacement);
      await page.$$eval('.results button', (all) => all.forEach((one) => one.click()));
      await click('dialog .act', 'Set');
      await page.waitForSelector('.results li:not(.waiting)');
      await page.$$eval('dialog', (all) => all.forEach((one) => one.close()));
      await until('the dialog is gone', async () => !(await page.$('dialog')));
      return (await texts('.results li'))[0];
    }

    const [account, text, mixed, large] = ['account', 'text', 'mixed', 'large'].map((last) => `${name}/${last}`);
    await put(account, 'json', ACCOUNT);
    await put(text, 'string', '\r\na\r\nb');
    await put(mixed, 'string', 'a\r\nb\rc\nd');
    await put(large, 'int64', '9007199254740993');
    await page.goto(`${cluster.url('n1')}/#topics`);
    await (await page.waitForSelector('[autocomplete=username]')).type('admin');
    await page.type('[type=password]', cluster.password);
    await click('button', 'Log in');
    await sees('button', 'Log out');

    await context.test('the tree, the topic, its history and the live values show the stored text', async () => {
      await open({ topic: account });
      await sees('[role=treeitem]', ON_ONE_LINE);
      await sees('[role=treeitem]', '9007199254740993');
      await sees('.detail .value', MEMBERS);
      await click('.detail td', ON_ONE_LINE);
      await sees('dialog .value', MEMBERS);
      await click('dialog button', 'Close');
      await open({ live: '1', select: `?${name}//` });
      await sees('td', '9007199254740993');
      await until('the live value is exact', async () => (await texts('td')).some((one) => one.replace(/[\s↵]/g, '') === ON_ONE_LINE));
    });

    await context.test('Set stores an unchanged value as it was', async () => {
      for (const path of [account, text, mixed, large]) {
        const before = await rest(path);
        assert.match(await set(path), /already had this value/);
        assert.equal(await rest(path), before);
      }
    });

    await context.test('Set changes only what was edited', async () => {
      await set(text, 'b', 'b\nc');
      assert.equal(await rest(text), '\r\na\r\nb\r\nc');
      await set(mixed, 'c', 'see');
      assert.match(await set(mixed, 'a', 'a\nmore'), /Refused.*several kinds of line ends/);
      assert.equal(await rest(mixed), 'a\r\nb\rsee\nd');
      await set(large, '993', '995');
      assert.match(await set(large, '9007199254740995', '4503599627370497.5'), /Refused.*not an int64/);
      assert.equal(await rest(large), '9007199254740995');
    });

    await context.test('Set is exact after a failover', async () => {
      await sees('header', 'You are on n1');
      cluster.kill('n1');
      await until('another node serves the page', async () => /You are on n[23]/.test(await texts('header')));
      assert.match(await set(account, '100', '200'), /Set 1 topic/);
      assert.equal(await rest(account), ACCOUNT.replace('100', '200'));
      await sees('.detail .value', MEMBERS.replace('100', '200'));
      await cluster.restart('n1');
    });
    assert.deepEqual(faults, []);
  });
}
