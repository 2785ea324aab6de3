// Deltas, pieces and purged histories, against a node that says what the test wants.

import assert from 'node:assert/strict';
import { test } from 'node:test';
import { setTimeout as pause } from 'node:timers/promises';

import { connect } from '../../../clients/javascript/quorate.mjs';
import { Arrivals, FakeNode, nextEvent } from '../fake_node.mjs';

const LONG = 'é'.repeat(100);

async function subscribed(t, options) {
  const node = await FakeNode.start();
  t.after(() => node.stop());
  const connecting = connect(node.url, options);
  const link = await node.connections.next('a connection');
  await link.welcome();
  const session = await connecting;
  t.after(() => session.close());
  const values = new Arrivals();
  session.on('a', (_, value) => values.push(value));
  await link.lines.next('a selection');
  link.send({ p: '1.0', events: { lineage: '9' } }, { ok: [1, 1, '1.0'] }, { p: '1.0', initial: { request: 1, bulk: 1 } });
  link.send({ item: { t: '1', path: 'a', type: 'json' }, version: '0.5', v: LONG }, { bulk_end: { count: 1 } });
  await values.next('the initial value');
  return { node, link, session, values };
}

test('deltas copy bytes of the stored value, and a missing base makes the client resume', async (t) => {
  const { node, link, values } = await subscribed(t);
  const event = (p, fields) => ({ p, last: true, t: '1', ...fields });
  const first = event('3.0', { d: [[0, 201], '😀"'], base: '0.5' });
  link.send(event('2.0', { v: 'passing', transient: true }), first, first, event('4.0', { d: ['"', [199, 7]], base: '3.0' }));
  for (const value of ['passing', `${LONG}😀`, 'é😀']) assert.equal(await values.next('a value'), value);
  link.send(event('5.0', { d: [[0, 8]], base: '4.1' }), event('6.0', { v: 1 }));
  const hello = await (await node.connections.next('a connection')).welcome({ last_request: 1 });
  assert.deepEqual([hello.resume.position, hello.features & 256, values.length], ['4.0', 0, 0]);
});

test('neither a slow download nor a slow upload counts as silence', async (t) => {
  const [down, up] = await Promise.all([subscribed(t), subscribed(t)]);
  down.link.isSilent = up.link.isSilent = true;
  const upload = up.session.transact([{ set: 'b', value: 'x'.repeat(300_000) }]);
  down.link.frame(0x81, '{"p":"2.0","t":"1","v":"');
  for (let piece = 0; piece < 24; piece += 1) {
    await pause(500);
    down.link.frame(0x81, 'x'.repeat(16_000));
  }
  down.link.send('"}');
  up.link.send({ ok: [2, 1, '2.0'] });
  assert.deepEqual([down.node.connections.length, up.node.connections.length], [0, 0]);
  await upload;
  assert.equal((await down.values.next('the value')).length, 24 * 16_000);
  assert.ok(down.link.keepalives.length >= 5);
});

test('a history says whether requested values were purged', async (t) => {
  const { link, session } = await subscribed(t);
  const cases = [[{}, '0.2', true], [{}, undefined, false], [{ from: '0.3' }, '0.2', false], [{ newestFirst: true, limit: 1 }, '0.2', false]];
  for (const [options, purged, incomplete] of cases) {
    const reading = session.history('a', options);
    const history = { type: 'json', values: [{ index: '0.5', wall_time_ms: 1, value: 1 }], purged_before: purged };
    link.send({ r: (await link.lines.next('a read')).r, reply: { index: '1.0', answer: { history } } });
    assert.equal((await reading).incomplete, incomplete);
  }
});

test('a session is renewed after a restore, at lower positions', async (t) => {
  const answers = [(link) => link.welcome({ last_request: 0 }), (link) => link.send({ refused: { code: 201, cluster: '1', lineage: '10' } })];
  for (const answer of answers) {
    const { node, link, session, values } = await subscribed(t, { token: 'fixed' });
    const renewed = nextEvent(session, 'sessionRenewed');
    link.cut();
    await answer(await node.connections.next('a resume'));
    const next = await node.connections.next('a new session');
    assert.deepEqual((await next.welcome({ session: '0000000000002233', lineage: '10' })).credentials, { token: 'fixed' });
    assert.equal((await next.lines.next('a selection')).n, 1);
    next.send({ p: '0.2', events: { lineage: '10' } }, { ok: [1, 1, '0.2'] }, { p: '0.2', initial: { request: 1, bulk: 0 } });
    assert.equal(await values.next('the removal'), undefined);
    next.send({ p: '0.3', sub: { t: '1', path: 'a', type: 'json' } }, { p: '0.3.1', t: '1', v: 7 });
    assert.equal(await values.next('a value'), 7);
    assert.equal((await renewed).previous, '0000000000001122');
  }
});

test('with jsonText, an older node fails only the reads of JSON values', async (t) => {
  const { link, session } = await subscribed(t, { jsonText: true });
  const read = async (answer) => {
    const reading = session.read('any');
    link.send({ r: (await link.lines.next('a read')).r, reply: { index: '1.0', answer } });
    return reading;
  };
  const parsed = { type: 'json', value: 1 };
  const answers = [{ rows: { rows: [parsed] } }, { history: { type: 'json', values: [parsed] } }, { time_series: { type: 'json', events: [parsed] } },
    { jobs: [parsed] }, { listed_jobs: [parsed] }, { response: { json: 1 } }];
  for (const answer of answers) await assert.rejects(read(answer), { code: 514, message: /too old/ });
  const rows = [{ type: 'json' }, { type: 'int64', value: 1 }];
  assert.deepEqual(await read({ rows: { rows } }), { rows });
  assert.deepEqual(await read({ usage: { json: [1] } }), { json: [1] });
});
