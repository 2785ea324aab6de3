// Removing members, unread counts, and the limits of a room.

import assert from 'node:assert/strict';

import { asProgram, meet, stored } from './program.mjs';

const fill = (room, count) =>
  asProgram('ann', (session) => Promise.all(Array.from({ length: count }, (_, at) => session.append(`rooms/${room}/messages`, { text: `Line ${at}` }))));

async function doubleClick(ann) {
  await meet('five', [ann], ['carol', 'dave', 'erin']);
  const { x, y } = await ann.page.getByLabel('Remove carol').boundingBox();
  await ann.confirm('Remove carol');
  await ann.page.getByLabel('Remove carol').waitFor({ state: 'detached' });
  const question = ann.page.waitForEvent('dialog').then((dialog) => dialog.dismiss().then(() => dialog.message()));
  await ann.page.mouse.click(x + 5, y + 5);
  assert.equal(await question, 'Remove dave from #five?');
  // The backend takes requests in order, so a removal would precede this one.
  await ann.submit('New member', 'fay');
  await ann.sees('fay away');
  await ann.sees('dave away');
  return 'a second click on Remove removed nobody else';
}

async function unread(ann, bob) {
  await meet('counts', [ann, bob]);
  bob.link.isFrozen = true;
  for (const text of ['@bottle of wine', '@bot Hello']) await bob.say(text);
  await bob.click('#five');
  bob.link.cut();
  await ann.page.locator('blockquote[aria-busy=false]').last().waitFor();
  assert.equal(await ann.page.locator('blockquote').count(), 1);
  assert.deepEqual((await asProgram('ann', (session) => session.fetch('?answers/counts//'))).map(({ path }) => path), ['answers/counts/1']);
  await fill('counts', 40);
  await bob.click('#counts 40');
  await bob.sees('Line 39');
  await bob.sees('#counts');

  await bob.page.getByRole('log').evaluate((log) => new Promise((resolve) => {
    log.addEventListener('scroll', () => setTimeout(resolve), { once: true });
    log.scrollTo({ top: -log.scrollHeight });
  }));
  for (const text of ['Below the view', 'Further below']) await ann.say(text);
  await bob.sees('#counts 2');
  await bob.click('Show new messages');
  await bob.sees('#counts');
  return 'own messages did not count as unread, and messages below the view did';
}

async function endOfHistory(ann) {
  await meet('long', []);
  await fill('long', 1_100);
  await ann.click('#long');
  for (let first = 1_050; first > 100; first -= 50) {
    await ann.sees(`Line ${first}`);
    await ann.click('Show earlier messages');
  }
  await ann.sees('The history ends here. Earlier messages are no longer stored.');
  assert.equal((await ann.messages())[0], 'Line 100');
  return 'the page said where the history ends';
}

async function fullRoom(ann) {
  await meet('full', [ann]);
  const picture = await ann.page.locator('nav').screenshot();
  await ann.attach('first.png', picture);
  await ann.sees('Remove the picture');
  await asProgram('bob', async (session) => {
    for (let size = 1_000_000, count = 0; size >= 1; count += 1) {
      await session.set(`pictures/full/bob/${count}`, new Uint8Array(size)).catch((error) => {
        assert.equal(error.name, 'QuotaExceeded');
        size = Math.floor(size / 4);
      });
    }
  });
  await ann.attach('second.png', picture);
  await ann.sees(/^“second.png” to #full was not sent\. The room has no space for it\./);
  await ann.click('Dismiss');
  await ann.say('Text still fits');
  await ann.sees('Text still fits');
  await ann.confirm('Remove the picture');
  await ann.sees('The picture is no longer available.');
  await ann.attach('third.png', picture);
  await ann.sees('Remove the picture');
  return 'a room full of pictures took text, and a picture after another was removed';
}

async function lastMember(ann, bob) {
  await ann.submit('New room', 'solo');
  await ann.page.getByRole('heading', { name: 'solo' }).waitFor();
  await ann.attach('private.png', await ann.page.locator('nav').screenshot());
  await ann.sees('Remove the picture');
  await ann.say('@bot A private question');
  await ann.page.locator('blockquote[aria-busy=false]').waitFor();
  await bob.submit('New room', 'solo');
  await bob.sees('The room solo exists, and only its members can add you.');
  await assert.rejects(asProgram('bob', (session) => session.set('pictures/solo/bob/1', 1)), { name: 'PermissionDenied' });
  for (const branch of ['pictures', 'answers']) {
    await assert.rejects(asProgram('bob', (session) => session.fetch(`?${branch}/solo//`)), { name: 'PermissionDenied' });
  }
  await ann.confirm('Leave');
  await ann.sees('Choose a room.');
  await ann.click('#five');

  await bob.submit('New room', 'solo');
  await bob.page.getByRole('heading', { name: 'solo' }).waitFor();
  await bob.say('A new start');
  await bob.submit('New member', 'ann');
  await ann.sees('#solo 1');
  assert.deepEqual(await stored('solo'), ['bob: A new start']);
  for (const branch of ['pictures', 'answers']) assert.deepEqual(await asProgram('bob', (session) => session.fetch(`?${branch}/solo//`)), []);
  return 'the name of a room was free after its last member had left, and nothing of it remained';
}

async function invalidName(ann) {
  const tab = await ann.openTab('?user=Ann');
  await tab.sees('A name has 1 to 20 lower-case letters and digits.');
  await tab.submit('Your name', 'ann');
  await tab.sees('Live as ann');
  await tab.page.close();
  return 'an invalid name led back to the form';
}

export const steps = [doubleClick, unread, endOfHistory, fullRoom, lastMember, invalidName];
