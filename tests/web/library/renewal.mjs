// The token callback, against a node that is written here, so that the test decides what time it is there.

import assert from 'node:assert/strict';
import { test } from 'node:test';

import { connect } from '../../../clients/javascript/quorate.mjs';
import { Arrivals, FakeNode, nextEvent } from '../fake_node.mjs';

async function answer(link, expected, content) {
  const { r, read } = await link.lines.next('a read');
  assert.deepEqual(read.query, expected);
  link.send({ r, reply: { index: '1.0', answer: content } });
}

/** By the node's clock, the session was opened in 1970. */
const lasting = (ms) => ({ session: { properties: { $StartTime: '1000', $ExpiryTime: `${1000 + ms}` } } });

test('a token is renewed by the clock of the cluster, in spite of failures', async (t) => {
  const node = await FakeNode.start();
  t.after(() => node.stop());
  const tokens = ['first', 'first', new Error('offline'), 'refused', 'second'];
  const token = async () => (tokens[0] instanceof Error ? Promise.reject(tokens.shift()) : tokens.shift());
  const connecting = connect(node.url, { token });
  const link = await node.connections.next('a connection');
  assert.deepEqual((await link.welcome()).credentials, { token: 'first' });
  const session = await connecting;
  t.after(() => session.close());
  const failures = new Arrivals();
  session.addEventListener('renewalFailed', ({ error }) => failures.push(error.message));
  const renewed = new Promise((resolve) => session.addEventListener('renewed', resolve));

  await answer(link, 'session_info', lasting(1_000));
  assert.equal(await failures.next('a failure'), 'offline');
  await answer(link, { reauthenticate: { token: 'refused' } }, { refused: { code: 402, text: 'wrong' } });
  assert.equal(await failures.next('a failure'), 'wrong');
  await answer(link, { reauthenticate: { token: 'second' } }, 'configured');
  await renewed;
  // By the local clock this has passed long ago, and it is too long for one timer.
  await answer(link, 'session_info', lasting(2 ** 32));
  await assert.rejects(Promise.race([link.lines.next('a read', 1_000), failures.next('a failure', 1_000)]), /nothing has come/);
});

/** A session whose token callback has been called for a renewal. `asked` has a function for each call, which returns from it. */
async function renewing(t, first = 'first') {
  const node = await FakeNode.start();
  t.after(() => node.stop());
  const asked = new Arrivals();
  const connecting = connect(node.url, { token: () => new Promise((resolve) => asked.push(resolve)) });
  (await asked.next('a call'))(first);
  const link = await node.connections.next('a connection');
  await link.welcome();
  const session = await connecting;
  t.after(() => session.close());
  await answer(link, 'session_info', lasting(0));
  return { session, link, asked, give: await asked.next('a call') };
}

test('a late token does not undo a change of credentials, and renewals continue if the change is refused', async (t) => {
  const { session, link, asked, give } = await renewing(t);
  const refused = assert.rejects(session.reauthenticate({ token: 'other' }), { code: 402 });
  const { r } = await link.lines.next('a read');
  give('late');
  link.send({ r, reply: { index: '1.0', answer: { refused: { code: 402 } } } });
  await refused;
  await answer(link, 'session_info', lasting(0));
  (await asked.next('a call'))('second');
  await answer(link, { reauthenticate: { token: 'second' } }, 'configured');
});

test('changes of credentials wait for a renewal that was sent, and for each other', async (t) => {
  const { session, link, give } = await renewing(t);
  give('second');
  const { r } = await link.lines.next('a read');
  const changes = [session.reauthenticate({ token: 'other' }), session.reauthenticate({})];
  await assert.rejects(link.lines.next('a read', 200), /nothing has come/);
  link.send({ r, reply: { index: '1.0', answer: 'configured' } });
  for (const expected of [{ token: 'other' }, 'anonymous']) {
    let line;
    // The stopped renewal may still ask for the session's user.
    do line = await link.lines.next('a read');
    while (!line.read.query.reauthenticate);
    assert.deepEqual(line.read.query.reauthenticate, expected);
    link.send({ r: line.r, reply: { index: '1.0', answer: 'configured' } });
    await answer(link, 'session_info', { session: {} });
  }
  await Promise.all(changes);
});

test('an expired token is replaced once', async (t) => {
  const shown = [];
  const node = await FakeNode.start(async (link) => {
    shown.push((await link.lines.next('a hello')).hello.credentials.token);
    link.send({ refused: { code: 408, text: 'expired' } });
  });
  t.after(() => node.stop());
  await assert.rejects(connect(node.url, { token: () => `token ${shown.length}` }), { name: 'TokenExpired' });
  assert.deepEqual(shown, ['token 0', 'token 1']);
});

test('a callback without a token opens no anonymous session', async (t) => {
  const node = await FakeNode.start();
  t.after(() => node.stop());
  for (const token of [() => undefined, () => '', () => new Promise(() => {})]) {
    await assert.rejects(connect(node.url, { token, connectTimeout: 50 }), { name: 'NoToken' });
  }
  await assert.rejects(connect(node.url, { token: () => Promise.reject(new Error('logged out')) }), /logged out/);
  assert.equal(node.connections.length, 0);
});

test('a renewal does not switch the user', async (t) => {
  const jwt = (sub) => `head.${Buffer.from(JSON.stringify({ sub })).toString('base64url')}.signature`;
  const { session, link, asked, give } = await renewing(t, jwt('ann'));
  give(jwt('bob'));
  assert.equal((await nextEvent(session, 'renewalFailed')).error.name, 'UserChanged');
  (await asked.next('a call'))('opaque');
  await answer(link, { reauthenticate: { token: 'opaque' } }, 'configured');
  const unsent = assert.rejects(session.set('a', 1), { name: 'UserChanged' });
  await answer(link, 'session_info', { session: { principal: 'bob' } });
  assert.equal((await nextEvent(session, 'closed')).error.name, 'UserChanged');
  await unsent;
  assert.deepEqual(await link.lines.next('a goodbye'), { goodbye: true });
});

test('an undecided login is repeated, and a fixed token ends its session with the expiry', async (t) => {
  const node = await FakeNode.start();
  t.after(() => node.stop());
  const refuse = async (code) => {
    const link = await node.connections.next('a connection');
    await link.lines.next('a hello');
    link.send({ refused: { code } });
  };
  const connecting = connect(node.url, { token: 'fixed' });
  await refuse(506);
  const link = await node.connections.next('another connection');
  await link.welcome();
  const closed = nextEvent(await connecting, 'closed');
  link.send({ close: { code: 225 } });
  for (const code of [506, 408]) await refuse(code);
  assert.equal((await closed).error.name, 'CredentialsExpired');
});
