// A page in Chromium and this program follow all topics while `quorate topics load` sends the flights data and `flights` kills the nodes. Both have
// to receive what the file has, each update once and in its order: one session writes, so that is the order of the log. This shows more than
// the number of acknowledged updates, and includes it, as the loader fails unless all are acknowledged.

import assert from 'node:assert/strict';
import { execFile } from 'node:child_process';
import { readFileSync } from 'node:fs';
import { promisify } from 'node:util';
import { gunzipSync } from 'node:zlib';

import { launch } from './browser.mjs';
import { isAfter } from './positions.mjs';

const { QUORATE_PROGRAM, QUORATE_PASSWORD, QUORATE_WEB } = process.env;
const FILE = 'tests/data/flights-2013-01.ndjson.gz';
/** Updates a second: the file lasts for a minute. */
const RATE = '1400';
const CLIENT = new URL('../../clients/javascript/quorate.mjs', import.meta.url).href;

/** Follows all topics up to the one named `end`. It runs here and in the page, so it uses nothing else of this file. */
async function follow({ client, urls, options }) {
  const { connect } = await import(client);
  const session = await connect(urls, options);
  const events = session.events();
  const initial = new Promise((resolve) => session.addEventListener('initial', resolve, { once: true }));
  await session.select('?.*//');
  await initial;
  const read = async () => {
    const seen = { updates: [], positions: [], moves: 0, gap: 0 };
    let before;
    for await (const { type, path, value, position, reason, error } of events) {
      if (type === 'reconnected') seen.moves += 1;
      if (['reset', 'lagged', 'unsubscribed', 'closed'].includes(type)) seen.fault = `${type} ${reason ?? error ?? ''}`;
      if (seen.fault || path === 'end') break;
      if (type !== 'value') continue;
      const now = performance.now();
      seen.gap = Math.max(seen.gap, now - (before ?? now));
      before = now;
      seen.updates.push(`${path} ${JSON.stringify(value)}`);
      seen.positions.push(position);
    }
    await session.close();
    return seen;
  };
  return { ended: read() };
}

/** The updates of the file. One that repeats the value of its topic is acknowledged, but not published. */
function published() {
  const [updates, newest] = [[], new Map()];
  for (const line of gunzipSync(readFileSync(FILE)).toString().trimEnd().split('\n')) {
    const { topic, value } = JSON.parse(line);
    const update = `${topic} ${JSON.stringify(value)}`;
    if (newest.get(topic) !== update) updates.push(update);
    newest.set(topic, update);
  }
  return updates;
}

async function quorate(...words) {
  const { stdout } = await promisify(execFile)(QUORATE_PROGRAM, words);
  console.log(stdout.trim());
}

const browser = await launch();
try {
  const urls = QUORATE_WEB.split(',');
  const options = { principal: 'admin', password: QUORATE_PASSWORD };
  // Any file of a node is a page of its origin, which may use the cluster.
  const page = await browser.newPage({ bypassCSP: true });
  await page.goto(`${urls[0]}/client/quorate.d.ts`);
  const inPage = await page.evaluateHandle(follow, { client: `${urls[0]}/client/quorate.mjs`, urls, options });
  const here = await follow({ client: CLIENT, urls: urls.toReversed(), options });
  await quorate('topics', 'load', FILE, '--rate', RATE);
  await quorate('topics', 'set', 'end', 'true', '--add', 'json');

  const followers = { Chromium: await inPage.evaluate(({ ended }) => ended), 'Node.js': await here.ended };
  for (const [name, { updates, moves, gap }] of Object.entries(followers)) {
    console.log(`${name}: ${updates.length} updates, ${moves} moves to another node, longest gap ${Math.round(gap)} ms`);
  }
  const expected = published();
  for (const [name, { updates, positions, moves, fault }] of Object.entries(followers)) {
    assert.equal(fault, undefined, name);
    const wrong = expected.findIndex((update, at) => update !== updates[at]);
    assert.equal(wrong, -1, `${name}: ${updates[wrong]} in place of ${expected[wrong]}`);
    assert.equal(updates.length, expected.length, name);
    const early = positions.findIndex((position, at) => at > 0 && !isAfter(position, positions[at - 1]));
    assert.equal(early, -1, `${name}: ${positions[early]} comes after ${positions[early - 1]}`);
    assert.ok(moves > 0, `${name}: its node was never killed`);
  }
  assert.equal(followers.Chromium.positions.join(), followers['Node.js'].positions.join());
} finally {
  await browser.close();
}
