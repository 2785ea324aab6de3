// Messages that are written during an outage arrive once and in order, or stay on the page as failures.

import assert from 'node:assert/strict';
import { readFileSync } from 'node:fs';

import { meet, stored } from './program.mjs';

const outboxOf = ({ page }) => page.getByLabel('Outbox').locator('li > :first-child');
const emptied = (visitor) => outboxOf(visitor).first().waitFor({ state: 'detached' });
const fromBob = (texts) => texts.map((text) => `bob: ${text}`);

async function roomChange(ann, bob) {
  await meet('order', [ann, bob]);
  const texts = ['1', '2', '3', '4', '5', '6'];
  bob.link.isFrozen = true;
  for (const text of texts.slice(0, 3)) await bob.say(text);
  await bob.field('Message').fill('A draft');
  await bob.click('#news');
  await bob.click('#order');
  assert.equal(await bob.field('Message').inputValue(), 'A draft');
  for (const text of ['   ', ...texts.slice(3)]) await bob.say(text);
  assert.deepEqual(await outboxOf(bob).allTextContents(), texts.map((text) => `Sending to #order: ${text}`));
  bob.link.cut();
  await emptied(bob);
  assert.deepEqual(await stored('order'), fromBob(texts));
  return 'a change of room during a cut kept the draft and the order';
}

async function closedPage(ann, bob) {
  await meet('closed', [ann, bob]);
  const picture = await bob.page.locator('nav').screenshot();
  await bob.goOffline();
  assert.equal(await bob.page.getByText('ann online').count(), 0, 'an offline page cannot know who is online');
  await bob.say('Before');
  await bob.attach('rooms.png', picture);
  await bob.sees('Sending to #closed: rooms.png');
  await bob.say('After');
  const address = bob.page.url();
  const other = await bob.openTab('about:blank');
  await bob.page.goto('about:blank');
  bob.link.cut();

  await other.page.goto(address.replace('bob', 'ann'));
  await other.say('From the same browser');
  await emptied(other);
  assert.deepEqual(await stored('closed'), ['ann: From the same browser']);
  await other.page.close();

  await bob.page.goto(address);
  await bob.sees('After');
  await emptied(bob);
  assert.deepEqual((await stored('closed')).slice(1), fromBob(['Before', 'a picture', 'After']));
  await ann.page.getByAltText('Picture from bob').evaluate((image) => image.decode());
  return 'waiting messages outlived their page, and another user of the browser did not send them';
}

async function twoTabs(ann, bob) {
  await meet('tabs', [ann, bob]);
  const tab = await bob.openTab('?user=bob#tabs');
  await tab.sees('This is the start of the room.');
  await bob.goOffline();
  const texts = ['1', '2', '3', '4', '5', '6'];
  for (const [at, text] of texts.entries()) {
    await [bob, tab][at % 2].say(text);
    for (const visitor of [bob, tab]) await visitor.sees(`Sending to #tabs: ${text}`);
  }
  bob.link.cut();
  for (const visitor of [bob, tab]) await visitor.sees('6');
  for (const visitor of [bob, tab]) await emptied(visitor);
  await tab.page.close();
  assert.deepEqual(await stored('tabs'), fromBob(texts));
  return 'two tabs shared one outbox';
}

/** The message reaches the cluster, and then the page's sockets pass nothing until it is reloaded. */
async function sayWithoutAnswer(ann, bob, text) {
  await bob.page.evaluate(() => {
    const { send } = WebSocket.prototype;
    WebSocket.prototype.send = function (data) {
      send.call(this, data);
      if (!data.includes('append_event')) return;
      this.onmessage = null;
      WebSocket.prototype.send = () => {};
    };
  });
  await bob.say(text);
  await ann.sees(text);
  await bob.sees(`Sending to #lost: ${text}`);
}

async function lostAnswer(ann, bob) {
  await meet('lost', [ann, bob]);
  await sayWithoutAnswer(ann, bob, 'Repeated');
  await bob.page.reload();
  await bob.sees('Repeated');
  await emptied(bob);

  await sayWithoutAnswer(ann, bob, 'Too old to repeat');
  await bob.say('Never tried');
  await bob.page.addInitScript(() => {
    const { now } = Date;
    Date.now = () => now() + 3_600_000;
  });
  await bob.page.reload();
  await bob.sees('Never tried');
  await bob.sees(/^“Too old to repeat” to #lost may not have been sent\. Look for it in the room/);
  await bob.click('Dismiss');
  await emptied(bob);
  assert.deepEqual(await stored('lost'), fromBob(['Repeated', 'Too old to repeat', 'Never tried']));
  return 'a message whose answer was lost was stored once, and was not repeated an hour later';
}

async function failures(ann, bob) {
  await meet('gone', [ann, bob]);
  await bob.attach('empty.png', Buffer.alloc(0));
  await bob.sees(/^“empty.png”/);
  await bob.goOffline();
  for (const text of ['First', 'Second']) await bob.say(text);
  await bob.submit('New member', 'zoe');
  await bob.sees('Waiting…');
  assert.equal(await bob.field('New member').inputValue(), 'zoe');
  await bob.photograph('offline');
  await ann.confirm('Remove bob');
  await ann.page.getByLabel('Remove bob').waitFor({ state: 'detached' });
  bob.link.cut();
  await bob.sees(/^“Second”/);
  await bob.photograph('removed');
  await bob.page.reload();
  await bob.click('#order');
  await bob.say('A later message');
  await bob.sees('A later message');
  const expected = [
    '“empty.png” to #gone was not sent. The file is not a picture.',
    ...['First', 'Second'].map((text) => `“${text}” to #gone was not sent. You are no longer a member of the room.`),
  ];
  for (; expected.length > 0; expected.shift()) {
    assert.deepEqual(await bob.page.getByRole('alert').allTextContents(), expected);
    await bob.page.getByRole('button', { name: 'Dismiss' }).first().click();
  }
  assert.deepEqual(await stored('gone'), []);
  return 'each failure stayed with its text until it was dismissed';
}

async function noQuorum(ann, bob) {
  await meet('quorum', [ann, bob]);
  // `quorate dev` would restart a killed node at once.
  const pids = ['n2', 'n3'].map((node) => Number(readFileSync(`${process.env.EXAMPLE}/data/cluster/${node}/pid`, 'utf8')));
  try {
    for (const pid of pids) process.kill(pid, 'SIGSTOP');
    for (const visitor of [ann, bob]) await visitor.sees(/^Offline/);
    await bob.say('Without a quorum');
  } finally {
    for (const pid of pids) process.kill(pid, 'SIGCONT');
  }
  await ann.sees('Live as ann');
  await emptied(bob);
  assert.deepEqual(await stored('quorum'), ['bob: Without a quorum']);
  return 'the pages were offline without a quorum';
}

export const steps = [roomChange, closedPage, twoTabs, lostAnswer, failures, noQuorum];
