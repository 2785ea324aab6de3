// Uses the released market and chat while tests/released/rolling/examples.py upgrades their cluster. For each line of its input,
// it uses every page once, waits for progress of the load, and prints `ok`. At the end of its input, it prints the counts.

import assert from 'node:assert/strict';
import { createInterface } from 'node:readline';

import { launch } from '../../browser.mjs';
import { Visitor } from '../chat/visitor.mjs';
import { enter, until } from '../market/visitor.mjs';
import { Buyers, Talkers } from './load.mjs';

const chatPort = Number(process.env.CHAT_PORT);
/** A second run on one cluster needs other users and rooms. */
const named = (name) => `${name}${process.pid}`;

const lines = createInterface({ input: process.stdin })[Symbol.asyncIterator]();
const faults = [];
const browser = await launch();
const [ann, bob] = [new Visitor(), new Visitor()];
const [buyers, talkers] = [new Buyers(), new Talkers()];
try {
  const customer = await enter(browser, named('cy'), faults);
  const chat = new URL(`http://127.0.0.1:${chatPort}`);
  await ann.enter(chat, named('ann'), chatPort + 1);
  await bob.enter(chat, named('bob'), chatPort + 2);
  await ann.submit('New room', named('team'));
  await ann.submit('New member', named('bob'));
  await bob.click(`#${named('team')}`);
  await buyers.start(['dee', 'eli', 'fay'].map(named));
  await talkers.start(named('busy'), ['gus', 'hal', 'ida'].map(named), named('eve'));

  const said = [];
  const bought = [];
  while (!(await lines.next()).done) {
    await customer.buy('silver');
    bought.push('silver');
    await until('the order', async () => (await customer.orders()) === bought.join());
    const prices = await customer.prices();
    await until('new prices', async () => (await customer.prices()) !== prices);
    await until('the customer is online', async () => (await customer.online()).includes(named('cy')));

    for (const speaker of [ann, bob]) {
      said.push(`Message ${said.length}`);
      await speaker.say(said.at(-1));
      for (const listener of [ann, bob]) await listener.sees(said.at(-1));
    }
    await ann.sees(`${named('bob')} online`);
    for (const visitor of [ann, bob]) assert.deepEqual(await visitor.messages(), said);

    await Promise.all([buyers.progress(), talkers.progress()]);
    for (const { page } of [customer, ann, bob]) assert.deepEqual(await page.getByRole('alert').allTextContents(), []);
    assert.deepEqual([...faults, ...ann.faults, ...bob.faults], []);
    console.log('ok');
  }
  console.log((await Promise.all([buyers.finish(), talkers.finish()])).join('; '));
} catch (error) {
  // The sessions of the load would keep the process alive.
  console.error(error);
  process.exit(1);
}
await Promise.all([browser.close(), ann.leave(), bob.leave()]);
