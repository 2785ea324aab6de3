// Time limits, and clients that outlive their sessions.

import assert from 'node:assert/strict';
import { test } from 'node:test';

import { nextEvent } from '../fake_node.mjs';
import { applyRules, behindRelay, open, until, url } from './node.mjs';

test('a new session gets the subscriptions, the handlers and the calls that were not sent', async (t) => {
  const { relay, admin, expire, options } = await behindRelay(t);
  const session = await open(t, options);
  for (const name of ['kept', 'removed', 'other/shown', 'other/hidden']) await admin.set(`renew/${name}`, 1);
  const shown = {};
  await session.select('?renew/other/');
  await session.deselect('renew/other/hidden');
  session.on('renew/other/hidden', () => {})();
  await new Promise((resolve, reject) => session.on('?renew/.*', (path, value) => (shown[path] = value), reject, resolve));
  await session.handleRequests('renew/double', (number) => 2 * number);
  await (await session.handleRequests('renew/closed', () => 0)).close();
  const lock = await session.lock('renew');
  const lost = nextEvent(session, 'lockLost');
  const batches = session.batches();
  const { id } = session;

  relay.isFrozen = true;
  const sent = assert.rejects(session.transact([{ set: 'renewed/sent', value: 1 }]), { outcomeUnknown: true });
  await expire(session);
  await assert.rejects(session.set('renewed/late', 1, { timeout: 20 }), { name: 'Deadline', outcomeUnknown: false });
  const waiting = [session.set('renewed/waiting', 1), assert.rejects(session.set('renew/kept', 9, { lock }), { code: 306 })];
  await admin.transact([{ set: 'renew/kept', value: 2 }, { remove: 'renew/removed' }]);
  relay.cut();
  await Promise.all([sent, ...waiting]);

  assert.notEqual(session.id, id);
  for await (const batch of batches) {
    if (!batch.some(({ type }) => type === 'reset')) continue;
    // A selection can deliver a topic before the deselection that follows it takes the topic away.
    const newest = new Map(batch.map(({ path, type }) => [path, type]));
    assert.deepEqual([...newest.keys()].filter((path) => newest.get(path) === 'value').sort(), ['renew/kept', 'renew/other/shown']);
    break;
  }
  assert.deepEqual(shown, { 'renew/kept': 2, 'renew/removed': undefined });
  assert.deepEqual((await admin.fetch('?renewed/')).map(({ path }) => path), ['renewed/waiting']);
  assert.equal(await admin.request('renew/double', 4), 8);
  await assert.rejects(admin.request('renew/closed', 4), { name: 'NoHandler' });
  assert.equal((await lost).lock, lock);
  const again = await session.lock('renew');
  assert.deepEqual([await lock.release(), await again.isHeld()], [false, true]);
});

test('a write that times out after it was sent keeps its place', async (t) => {
  const { relay, options } = await behindRelay(t);
  const session = await open(t, { ...options, reconnectTimeout: 60_000, timeout: 50 });
  const patient = { timeout: Infinity };
  await session.set('timed', 0, patient);
  relay.isFrozen = true;
  await assert.rejects(session.set('timed', 1), { name: 'Deadline', outcomeUnknown: true });
  await assert.rejects(session.fetch('timed'), { name: 'Deadline' });
  relay.cut();
  await session.set('timed', 2, { ifValue: 1, ...patient });
});

test('a close by an operator, a takeover, and an expiry without renewal are final', async (t) => {
  const { relay, admin, expire, options } = await behindRelay(t);
  const named = { ...options, properties: { $ClientId: 'only' } };
  const closeUnnoticed = async ({ id }) => {
    relay.isFrozen = true;
    await admin.closeSessions(id);
    relay.cut();
  };
  const cases = [
    [options, ({ id }) => admin.closeSessions(id), [221]],
    [{ ...options, reconnectTimeout: 60_000 }, closeUnnoticed, [201, 221]],
    [named, async () => (await open(t, named)).close(), [224]],
    [{ ...options, renewSession: false }, (session) => expire(session).then(() => relay.cut()), [201, 222]],
  ];
  for (const [given, end, codes] of cases) {
    const session = await open(t, given);
    const [{ error }] = await Promise.all([nextEvent(session, 'closed'), end(session)]);
    assert.ok(codes.includes(error.code), error.message);
  }
});

test('a new session reports what it is refused, and never belongs to another user', async (t) => {
  const { relay, admin, expire, options } = await behindRelay(t);
  applyRules('add principal "first" "first-password" ["RENEWER"]\nset "RENEWER" path "renewer" permissions [SELECT_TOPIC READ_TOPIC]\nisolate path "renewer"');
  let principal = 'first';
  const token = async () => (await admin.read({ add_token: { principal, valid_ms: 600_000 } })).token;
  const session = await open(t, { ...options, token });
  const refusals = [];
  await new Promise((resolve) => session.on('renewer', () => {}, ({ code }) => refusals.push(code), resolve));
  await expire(session);
  applyRules('set "RENEWER" path "renewer" permissions []');
  relay.cut();
  await nextEvent(session, 'registrationLost');
  assert.deepEqual(refusals, [401]);

  await expire(session);
  principal = 'admin';
  const write = session.set('switched', 1);
  relay.cut();
  await assert.rejects(write, { name: 'UserChanged' });
  assert.deepEqual(await admin.fetch('switched'), []);
});

test('a new session gets its registrations when its role arrives late, except those that were given up', async (t) => {
  const { relay, admin, expire, options } = await behindRelay(t);
  applyRules(`add principal "desk" "desk-password" []
    set "DESK" path "desk" permissions [SELECT_TOPIC READ_TOPIC UPDATE_TOPIC]
    set "DESK" permissions [REGISTER_HANDLER]`);
  for (const name of ['shown', 'closed', 'wide/shown', 'wide/hidden', 'link']) await admin.set(`desk/${name}`, 1);
  const session = await open(t, { ...options, principal: 'desk', password: 'desk-password' });
  const grant = () => admin.changeSessions(session.id, { addRoles: ['DESK'] });
  await grant();
  const shown = {};
  const off = session.on('desk/closed', () => {});
  await session.select('?desk/wide/');
  await session.deselect('desk/wide/hidden');
  await new Promise((resolve, reject) => session.on('desk/shown', (path, value) => (shown[path] = value), reject, resolve));
  await session.handleRequests('desk/double', (number) => 2 * number);
  const closed = await session.handleRequests('desk/closed', () => 0);
  await session.setWill('desk/link', 0, { delay: 0 });
  session.addEventListener('registrationLost', ({ error }) => assert.ifError(error));

  // The second renewal interrupts the attempts of the first.
  for (let renewals = 0; renewals < 2; renewals += 1) {
    await expire(session);
    relay.cut();
    await nextEvent(session, 'sessionRenewed');
    await until(() => shown['desk/shown'] === undefined);
  }
  off();
  await closed.close();
  await admin.transact([{ set: 'desk/shown', value: 2 }, { set: 'desk/link', value: 1 }]);
  await grant();
  await until(async () => shown['desk/shown'] === 2 && (await admin.request('desk/double', 4).catch(() => 0)) === 8);
  await assert.rejects(admin.request('desk/closed', 4), { name: 'NoHandler' });
  await new Promise((resolve, reject) => session.on('desk/none', () => {}, reject, resolve));
  const { value: known } = await session.batches().next();
  assert.deepEqual(known.filter(({ type }) => type === 'value').map(({ path }) => path).sort(), ['desk/shown', 'desk/wide/shown']);
  await expire(session);
  await until(async () => (await admin.get('desk/link')).value === 0);
});

test('an authentication handler and a waiting lock continue in the new session', async (t) => {
  const { relay, admin, expire, options } = await behindRelay(t);
  const session = await open(t, options);
  await session.handleAuthentication('renewed', () => undefined);
  const held = await admin.lock('awaited');
  const waiting = session.lock('awaited');
  await session.add('awaited');
  await expire(session);
  relay.cut();
  await nextEvent(session, 'sessionRenewed');
  await held.release();
  assert.ok(await (await waiting).isHeld());
  await until(async () => JSON.stringify(await admin.read({ locks: null })).includes(`authenticator:renewed@${session.id}`));
});

test('a subscription that is made while the session has expired unnoticed is loaded', async (t) => {
  const { relay, admin, expire, options } = await behindRelay(t);
  const session = await open(t, options);
  await admin.set('unnoticed', 1);
  await expire(session);
  const calls = [];
  session.on('unnoticed', (_, value) => calls.push(value), assert.ifError, () => calls.push('loaded'));
  relay.cut();
  await until(() => calls.includes('loaded'));
  assert.deepEqual(calls, [1, 'loaded']);
});

test('an exclusive writer loses its branch with the connection, and an unheard loss is logged', async (t) => {
  const { relay, admin, options } = await behindRelay(t);
  const { mock } = t.mock.method(console, 'warn', () => {});
  const session = await open(t, { ...options, reconnectTimeout: 60_000 });
  const [writer, lock] = [await session.exclusiveWriter('standby'), await session.lock('standby')];
  const standby = admin.exclusiveWriter('standby');
  relay.cut();
  await nextEvent(session, 'reconnected');
  await (await standby).release();
  assert.deepEqual([await writer.isHeld(), await lock.isHeld()], [false, true]);
  assert.deepEqual(mock.calls.map((call) => call.arguments), [['quorate: the lock writer:standby was lost']]);
  const again = await session.exclusiveWriter('standby');
  const lost = nextEvent(session, 'lockLost');
  relay.cut();
  assert.deepEqual([(await lost).lock, mock.callCount()], [again, 1]);
});

test('a registration that times out leaves no handler behind', async (t) => {
  const { relay, admin, options } = await behindRelay(t);
  const session = await open(t, { ...options, reconnectTimeout: 60_000, timeout: 200 });
  relay.isFrozen = true;
  await assert.rejects(session.handleRequests('belated', () => 1), { name: 'Deadline' });
  relay.cut();
  await session.set('belated', 1, { timeout: Infinity });
  await assert.rejects(admin.request('belated', 1, { timeout: 1_000 }), { name: 'NoHandler', path: 'belated' });
});

/** The cookie of a new console login, and the options of a session with its token. */
async function consoleLogin(principal, password) {
  const response = await fetch(`${url}/v1/login`, { method: 'POST', body: JSON.stringify({ principal, password }) });
  const [cookie] = response.headers.get('set-cookie').split(';');
  return { cookie, options: { token: cookie.split('=')[1] } };
}

test('each way to end a console login closes all its sessions', async (t) => {
  applyRules('add principal "boss" "boss-password" ["OPERATOR"]');
  const other = await open(t, (await consoleLogin('boss', 'boss-password')).options);
  const plain = await open(t, { principal: 'boss', password: 'boss-password' });
  let password = 'boss-password';
  const endsWith = async (end) => {
    const { cookie, options } = await consoleLogin('boss', password);
    const tabs = [await open(t, options), await open(t, options)];
    await Promise.all([...tabs.map((tab) => nextEvent(tab, 'closed')), end(tabs[0], cookie)]);
    await assert.rejects(open(t, options), { code: 402 });
  };
  await endsWith((tab) => tab.read('log_out').catch(() => {}));
  await endsWith((_, cookie) => fetch(`${url}/v1/logout`, { method: 'POST', headers: { cookie } }));
  assert.equal(await plain.read('log_out'), 'configured');
  for (const session of [other, plain]) assert.equal((await session.info()).principal, 'boss');
  const admin = await open(t);
  password = 'another-password';
  await admin.read({ set_password: { principal: 'boss', password } });
  await endsWith(() => admin.read({ set_password: { principal: 'boss', password: (password = 'a-third-password') } }));
  await endsWith(() => applyRules('remove principal "boss"'));
});

test('a session reads its permissions', async (t) => {
  applyRules(`add principal "narrow" "narrow-password" ["NARROW"]
    set "NARROW" permissions [VIEW_SERVER]
    set "NARROW" path "narrow/a" permissions [MODIFY_TOPIC]`);
  const session = await open(t, { principal: 'narrow', password: 'narrow-password' });
  const { json: names } = await session.read('own_permissions', { level: 'stale' });
  assert.deepEqual(['VIEW_SERVER', 'MODIFY_TOPIC', 'MODIFY_SECURITY', 'EDIT_TIME_SERIES_EVENTS'].map((name) => names.includes(name)), [true, true, false, false]);
});
