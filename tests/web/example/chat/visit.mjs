// Two users chat behind nginx, through node kills, a sleep and a slow link. `../run` has started the example.
// The sleep lasts until the session has expired. QUORATE_SCREENSHOTS names a folder for pictures of the page.

import assert from 'node:assert/strict';
import { randomBytes } from 'node:crypto';
import { readFileSync } from 'node:fs';
import { setTimeout as pause } from 'node:timers/promises';

import { startNginx } from './nginx.mjs';
import * as outbox from './outbox.mjs';
import { asProgram, ticketOf } from './program.mjs';
import * as rooms from './rooms.mjs';
import { Visitor } from './visitor.mjs';

const { EXAMPLE, CHAT_PORT, CHAT_PROXY, QUORATE_BASE_PORT } = process.env;
const base = Number(QUORATE_BASE_PORT);
const proxy = new URL(CHAT_PROXY);
const nodes = [base + 3, base + 13, base + 23];
const ann = new Visitor();
const bob = new Visitor();
/** The texts of the room `team`, in order. */
const said = Array.from({ length: 60 }, (_, number) => `Message ${number}`);

/** @param {Visitor} speaker @param {string} text */
async function tell(speaker, text, listeners = [ann, bob]) {
  said.push(text);
  await speaker.say(text);
  for (const listener of listeners) await listener.sees(text);
}

async function roomsAndHistory() {
  for (const room of ['news', 'secret', 'team']) {
    await ann.submit('New room', room);
    await ann.page.getByRole('heading', { name: room }).waitFor();
    if (room !== 'secret') await ann.submit('New member', 'bob');
  }
  await asProgram('ann', async (session) => {
    await Promise.all(said.map((text) => session.append('rooms/team/messages', { text })));
    for (const room of ['news', 'secret']) await session.append(`rooms/${room}/messages`, { text: `Only in ${room}` });
  });
  await bob.click('#team 50+');
  await bob.sees(said.at(-1));
  assert.deepEqual(await bob.messages(), said.slice(-50));
  await bob.click('Show earlier messages');
  await bob.sees(said[0]);
  await bob.sees('This is the start of the room.');
  await bob.field('Message').fill('Hel');
  await ann.sees('bob is typing…');
  await ann.sees('bob online');
  assert.doesNotMatch(bob.received, /rooms\/secret/);
  return 'private rooms, unread counts, history, typing and presence work';
}

async function nodeKills() {
  for (const [node, port] of nodes.entries()) {
    const pid = () => readFileSync(`${EXAMPLE}/data/cluster/n${node + 1}/pid`, 'utf8');
    const killed = pid();
    process.kill(Number(killed), 'SIGKILL');
    await tell(ann, `Node ${node + 1} is down`);
    await tell(bob, `Still here without node ${node + 1}`);
    const isReady = () => fetch(`http://127.0.0.1:${port - 1}/ready`).then(({ ok }) => ok, () => false);
    for (let tries = 0; !(await isReady()) || pid() === killed; tries += 1) {
      assert.ok(tries < 300, 'the node comes back');
      await pause(200);
    }
  }
  for (const { sockets } of [ann, bob]) assert.ok(sockets.length > 1 && sockets.every((host) => host === proxy.host), `${sockets}`);
  return 'each node was killed, and no page bypassed nginx';
}

async function streamedAnswer() {
  const words = Array.from({ length: 1_000 }, () => randomBytes(2).toString('hex')).join(' ');
  ann.link.downloaded = 0;
  ann.received = '';
  await tell(ann, `@bot ${words}`, [ann]);
  assert.ok((await ann.page.locator('blockquote[aria-busy=false]').textContent()).includes(words));
  const steps = ann.received.match(/"base":|"done":/g).length;
  const result = `an answer of 5 kB arrived in ${steps} steps and ${ann.link.downloaded} bytes, including TLS and the question`;
  // The first steps may precede the subscription.
  assert.ok(steps > 800 && ann.link.downloaded > 5_000 && ann.link.downloaded / Math.min(steps, 1_000) <= 150, result);
  return result;
}

async function sleep() {
  bob.link.isFrozen = true;
  await bob.say('Written without a network');
  const wake = await bob.sleep();
  console.log(`- ${await streamedAnswer()}`);
  await ann.sees('bob away');
  await tell(ann, 'Are you asleep?', [ann]);
  await wake();
  said.push('Written without a network');
  for (const visitor of [ann, bob]) await visitor.sees(said.at(-1));
  await ann.sees('bob online');
  await bob.sees('#news 1');
  return 'a page slept beyond its session, caught up, and sent its waiting message';
}

async function slowLink() {
  // Decoders ignore what follows the end of a PNG.
  const buffer = Buffer.concat([await ann.page.locator('nav').screenshot(), randomBytes(750_000)], 750_000);
  const { length: sockets } = bob.sockets;
  bob.link.rate = 50_000;
  await bob.attach('rooms.png', buffer);
  const sizeAt = ({ page }) => page.getByAltText('Picture from bob').evaluate(async (image) => {
    await image.decode();
    return (await (await fetch(image.src)).blob()).size;
  });
  assert.equal(await sizeAt(ann), buffer.length);
  await tell(ann, '@bot What is in this picture?');
  assert.equal(await sizeAt(bob), buffer.length);
  assert.equal(bob.sockets.length, sockets, 'the connection has lasted');
  bob.link.rate = Infinity;
  return 'a picture of 750 kB went up and down a link of 400 kbit/s';
}

async function removal() {
  for (const visitor of [ann, bob]) assert.deepEqual(await visitor.messages(), said);
  await bob.photograph('online');
  await ann.confirm('Remove bob');
  await ann.page.getByLabel('Remove bob').waitFor({ state: 'detached' });
  // A program keeps its subscription after a removal, whereas the page gives it up.
  await ann.submit('New member', 'eve');
  await ann.sees('eve away');
  const unused = await ticketOf('eve');
  await asProgram('eve', async (session) => {
    const texts = [];
    await new Promise((resolve, reject) => session.on('?rooms/.*/messages', (_, value) => texts.push(value?.text), reject, resolve));
    await ann.confirm('Remove eve');
    await ann.page.getByLabel('Remove eve').waitFor({ state: 'detached' });
    await tell(ann, 'After the removal', [ann]);
    await assert.rejects(session.series('rooms/team/messages'), { name: 'PermissionDenied' });
    await assert.rejects(session.append('rooms/team/messages', {}), { name: 'PermissionDenied' });
    await assert.rejects(session.request('membership', { room: 'team', user: 'eve', member: true }), /only its members/);
    assert.deepEqual(texts, [said.at(-2), undefined]);
  });
  await asProgram('eve', async (session) => {
    for (let tries = 0; (await session.fetch('?rooms/.*/members')).length > 0; tries += 1) {
      assert.ok(tries < 100, 'the backend corrects the rooms of an old ticket');
      await pause(100);
    }
  }, unused);
  await ann.click('#news');
  await ann.say('A later message in a common room');
  await bob.sees('#news 2');
  await bob.sees('Choose a room.');
  assert.ok(!bob.received.includes('After the removal'));
  return 'each message arrived once and in order, and none after a removal';
}

const nginx = startNginx(`${EXAMPLE}/data/nginx`, { proxy: Number(proxy.port), application: Number(CHAT_PORT), nodes });
try {
  await ann.enter(proxy, 'ann', base + 42);
  await bob.enter(proxy, 'bob', base + 43);
  for (const step of [roomsAndHistory, nodeKills, sleep, slowLink, removal, ...outbox.steps, ...rooms.steps]) {
    console.log(`- ${await step(ann, bob)} (at ${Math.round(performance.now() / 1_000)} s)`);
    for (const { page, faults } of [ann, bob]) assert.deepEqual([...faults, ...(await page.getByRole('alert').allTextContents())], []);
  }
} catch (error) {
  for (const { page } of [ann, bob]) console.error((await page?.locator('main').innerText().catch(String))?.slice(-1_000));
  for (const { received, faults } of [ann, bob]) console.error(faults, received.replace(/^\{"(beat"|r":0,).*\n/gm, '').slice(-1_500));
  throw error;
} finally {
  nginx.kill();
  await Promise.all([ann.leave(), bob.leave()]);
}
