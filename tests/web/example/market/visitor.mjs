// A visitor of the market in a browser.

import assert from 'node:assert/strict';
import { setTimeout as pause } from 'node:timers/promises';

export const ORIGIN = `http://127.0.0.1:${process.env.MARKET_PORT}`;
const PATIENCE_MS = 60_000;

export async function until(what, holds) {
  const end = performance.now() + PATIENCE_MS;
  while (!(await holds())) {
    assert.ok(performance.now() < end, `in time: ${what}`);
    await pause(100);
  }
}

export async function enter(browser, user, faults) {
  const page = await browser.newPage();
  page.setDefaultTimeout(PATIENCE_MS);
  page.on('pageerror', (error) => faults.push(`${user}: ${error}`));
  const visitor = { page, tokens: 0, sockets: 0 };
  page.on('request', (request) => (visitor.tokens += Number(request.url().includes('/token'))));
  page.on('websocket', () => (visitor.sockets += 1));
  await page.goto(ORIGIN);
  await page.getByLabel('Your name').fill(user);
  await page.getByRole('button', { name: 'Enter' }).click();
  await page.getByRole('status').filter({ hasText: `Live as ${user}` }).waitFor();
  const part = (name) => page.getByRole('region', { name });
  return Object.assign(visitor, {
    buy: (metal) => page.getByRole('button', { name: `Buy ${metal}` }).click(),
    orders: async () => (await part('Your orders').getByRole('rowheader').allTextContents()).join(),
    online: async () => (await part('Online').getByRole('listitem').allTextContents()).join(),
    prices: () => part('Prices').textContent(),
  });
}
