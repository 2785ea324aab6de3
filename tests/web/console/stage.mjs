// What the browser tests of the console share: a cluster whose nodes a test can kill and start, and a browser with a login.
//
//   QUORATE_PROGRAM=target/debug/quorate QUORATE_MODULES=DIR node --test tests/web/console/checks/topics.mjs

import assert from 'node:assert/strict';
import { execFile, spawn } from 'node:child_process';
import { once } from 'node:events';
import { mkdtempSync, readFileSync, rmSync } from 'node:fs';
import { tmpdir } from 'node:os';
import { join, resolve } from 'node:path';
import { after } from 'node:test';
import { setTimeout as pause } from 'node:timers/promises';
import { promisify } from 'node:util';

import { connect } from '../../../clients/javascript/quorate.mjs';
import { launch } from '../browser.mjs';

const PROGRAM = resolve(process.env.QUORATE_PROGRAM);
const PATIENCE_MS = 1000 * Number(process.env.PATIENCE ?? 60);

/** Waits until a condition holds. */
export async function until(what, condition) {
  for (const end = Date.now() + PATIENCE_MS; !(await condition()); await pause(100)) assert.ok(Date.now() < end, `not in time: ${what}`);
}

/** Starts nodes named n1, n2 and so on. They end with the test file. */
export async function startCluster(count) {
  const dir = mkdtempSync(join(tmpdir(), 'quorate-console-'));
  const base = 20_000 + 100 * Math.floor(120 * Math.random());
  const names = Array.from({ length: count }, (_, at) => `n${at + 1}`);
  const address = (name, port) => `http://127.0.0.1:${base + 10 * names.indexOf(name) + port}`;
  const start = (...words) => spawn(PROGRAM, words, { stdio: 'ignore' });
  const children = [start('dev', '--nodes', `${count}`, '--no-restart', '--base-port', `${base}`, '--dir', dir)];
  const ready = (name) => until(`${name} is ready`, () => fetch(`${address(name, 2)}/ready`).then(({ ok }) => ok, () => false));
  const sessions = [];
  after(async () => {
    await Promise.all(sessions.map((session) => session.close()));
    const running = children.filter((child) => child.exitCode === null && child.signalCode === null);
    await Promise.all(running.map((child) => child.kill('SIGINT') && once(child, 'exit')));
    rmSync(dir, { recursive: true, force: true });
  });
  for (const name of names) {
    await ready(name);
    await until(`${name} has a web port`, () => fetch(address(name, 3)).then(({ ok }) => ok, () => false));
  }
  const password = readFileSync(join(dir, 'admin.password'), 'utf8').trim();
  const url = (name = 'n1') => address(name, 3);

  return {
    names,
    password,
    url,
    /** Runs the command line as the administrator, and returns its output. */
    async cli(...words) {
      const env = { ...process.env, QUORATE_PROFILE: join(dir, 'client.toml'), QUORATE_PASSWORD: password };
      return (await promisify(execFile)(PROGRAM, words, { env })).stdout;
    },
    /** A session of the library, by default the administrator's. */
    async connect(options = { principal: 'admin', password }) {
      sessions.push(await connect(names.map(url), options));
      return sessions.at(-1);
    },
    kill(...some) {
      for (const name of some) process.kill(Number(readFileSync(join(dir, name, 'pid'), 'utf8')), 'SIGKILL');
    },
    /** Starts killed nodes, and waits until all nodes are ready. */
    async restart(...some) {
      children.push(...some.map((name) => start('run', '--config', join(dir, name, 'node.toml'))));
      for (const name of names) await ready(name);
    },
  };
}

/** Starts Chromium. The test file fails if a page throws an error or breaks its security policy. */
export async function startBrowser(cluster) {
  const browser = await launch();
  const faults = [];
  after(async () => {
    await browser.close();
    assert.deepEqual(faults, []);
  });

  /** Opens a tab of a browser profile. */
  async function tab(profile, place = '', node = 'n1') {
    const page = await profile.newPage();
    page.on('pageerror', (error) => faults.push(error.stack ?? String(error)));
    page.on('console', (message) => message.text().includes('Content Security Policy') && faults.push(message.text()));
    await page.goto(`${cluster.url(node)}/#${place}`);
    const dialog = page.getByRole('dialog');
    const results = page.getByRole('list', { name: 'Results of changes' }).getByRole('listitem');
    return {
      page,
      dialog,
      results,
      /** Another tab with the same login. */
      tab: (...where) => tab(profile, ...where),
      open: (hash) => page.evaluate((wanted) => { location.hash = wanted; }, hash),
      button: (name) => page.getByRole('button', { name, exact: true }),
      rows: (name) => page.getByRole('table', { name, exact: true }).getByRole('row'),
      sees: (text) => page.getByText(text).filter({ visible: true }).first().waitFor(),
      /** Confirms the open dialog, and returns the text of the result, whether it is a success or not. */
      async confirm(verb, typed) {
        if (typed) await dialog.getByLabel('to confirm').fill(typed);
        await dialog.getByRole('button', { name: verb, exact: true }).and(page.locator('.act')).click();
        await page.locator('.results .waiting').waitFor({ state: 'detached' });
        return results.first().locator('span').first().textContent();
      },
    };
  }

  /** Logs in with a new browser profile, and opens a page of the console. */
  return async function logIn(place, { node, principal = 'admin', password = cluster.password, viewport = { width: 1280, height: 800 } } = {}) {
    const profile = await browser.newContext({ viewport, permissions: ['clipboard-read', 'clipboard-write'] });
    profile.setDefaultTimeout(PATIENCE_MS);
    const first = await tab(profile, place, node);
    await first.page.getByLabel('Principal').fill(principal);
    await first.page.getByLabel('Password').fill(password);
    await first.button('Log in').click();
    await first.button('Log out').waitFor();
    return { ...first, close: () => profile.close() };
  };
}
