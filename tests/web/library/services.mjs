// Requests, handlers, locks and session control.

import assert from 'node:assert/strict';
import { test } from 'node:test';

import { Rejection, below, connect } from '../../../clients/javascript/quorate.mjs';
import { ADMIN, applyRules, open, runExamples, until, url } from './node.mjs';

test('a request reaches its handler with its type and sender', async (t) => {
  const [server, client] = [await open(t), await open(t)];
  const seen = [];
  const echo = async (value, request) => seen.push(request) && value;
  const handler = await server.handleRequests('/echo/', echo, { properties: ['$Principal'] });
  for (const value of [{ a: [1] }, 'text', null, 2n ** 60n, new Uint8Array([0, 255])]) {
    assert.deepEqual(await client.request('echo/deep', value), value);
  }
  assert.deepEqual(seen[0], { path: 'echo/deep', type: 'json', sender: client.id, properties: { $Principal: 'admin' } });
  await assert.rejects(server.handleRequests('echo', echo), { name: 'HandlerExists' });
  await handler.close();
  await assert.rejects(client.request('echo', 1, { timeout: 1_000 }), { name: 'NoHandler' });
});

test('a handler that fails rejects the request and keeps its session', async (t) => {
  const [server, client] = [await open(t), await open(t)];
  const replies = {
    refuses: () => Promise.reject(new Rejection(`no${'😀'.repeat(510)}x😀`)),
    throws: () => Promise.reject(new Error('a secret')),
    number: () => 1,
    half: () => '\ud800',
    large: () => 'x'.repeat(1024 * 1024 + 1),
    escaped: () => '\x01'.repeat(400_000),
    bare: () => Promise.reject(Object.create(null)),
    never: () => new Promise(() => {}),
    good: () => 'yes',
  };
  await server.handleRequests('faulty', (name) => replies[name](), { type: 'json', replyType: 'string' });
  const { mock } = t.mock.method(console, 'error', () => {});
  await assert.rejects(client.request('faulty', 'refuses'), { name: 'RequestRejected', message: /no😀/ });
  const logged = { throws: /a secret/, number: /type string/, half: /type string/, large: /limit/, escaped: /308/, bare: /^$/ };
  for (const [name, message] of Object.entries(logged)) {
    await assert.rejects(client.request('faulty', name), (error) => error.code === 605 && /handler has failed/.test(error.message) && !message.test(error.message));
    assert.match(mock.calls.at(-1).arguments[1].message ?? '', message);
  }
  assert.equal(mock.callCount(), Object.keys(logged).length);
  await assert.rejects(client.request('faulty', 'never', { timeout: 100 }), { name: 'RequestTimeout' });
  await assert.rejects(client.request('faulty', 'good', { type: 'string' }), { name: 'IncompatibleType' });
  assert.equal(await client.request('faulty', 'good'), 'yes');
});

test('requests go to one session, or to all that match', async (t) => {
  const options = { ...ADMIN, properties: { Team: 'asked' } };
  const [client, first, second] = [await open(t), await open(t, options), await open(t, options)];
  await first.handleSessionRequests('status', () => 'outer');
  await first.handleSessionRequests('status/disk', () => 'inner');
  assert.equal(await client.request('status/disk/0', 1, { session: first.id }), 'inner');
  const replies = await client.requestAll('Team is "asked"', 'status/diskette', 1);
  const bySession = Object.fromEntries(replies.map(({ session, value, error }) => [session, value ?? error.name]));
  assert.deepEqual(bySession, { [first.id]: 'outer', [second.id]: 'NoRequestStream' });
});

test('a missing topic is added on demand', async (t) => {
  const [server, client] = [await open(t), await open(t)];
  await server.handleMissingTopics('rooms', ({ prefix, session }) => server.set(prefix, session));
  assert.equal(await new Promise((resolve) => client.on('rooms/7', (_, value) => resolve(value))), client.id);
});

test('a lock has one holder, and fences the former one', async (t) => {
  const [first, second] = [await open(t), await open(t)];
  for (const scope of ['session', 'connection']) {
    const lock = await first.lock('jobs/report', { scope });
    for (const session of [first, second]) {
      assert.equal(await session.tryLock('jobs/report', { scope }), undefined);
      await assert.rejects(session.lock('jobs/report', { signal: AbortSignal.timeout(50) }), { name: 'TimeoutError' });
    }
    const { version } = await first.set(`reports/${scope}`, 1, { lock });
    await first.set(`reports/${scope}`, 2, { lock, ifVersion: version });
    const waiting = second.lock('jobs/report', { scope });
    assert.deepEqual([await lock.isHeld(), await lock.release(), await lock.release()], [true, true, false]);
    const next = await waiting;
    for (const path of [`reports/${scope}`, 'reports/late']) {
      await assert.rejects(first.set(path, 3, { lock }), { name: 'UnsatisfiedConstraint' });
    }
    assert.deepEqual(await first.fetch('reports/late'), []);
    await next.release();
    await (await first.tryLock('jobs/report', { scope })).release();
  }
});

test('callers of one session take turns, until the session ends', async (t) => {
  const session = await open(t);
  const lock = await session.lock('jobs/turns');
  const [second, third] = [session.lock('jobs/turns'), session.lock('jobs/turns')];
  await lock.release();
  const next = await second;
  assert.notEqual(next.sequence, lock.sequence);
  await Promise.all([assert.rejects(third, { name: 'Closed' }), session.close()]);
  assert.equal(await next.release(), false);
});

test('an exclusive writer keeps others out', async (t) => {
  const [writer, other] = [await open(t), await open(t)];
  const lock = await writer.exclusiveWriter('plant/7');
  await writer.set('plant/7/state', 'on');
  await assert.rejects(other.set('plant/7/state', 'off'), { name: 'ExclusiveWriter' });
  await assert.rejects(other.exclusiveWriter('plant'), { name: 'OverlappingWriter' });
  await lock.release();
  await other.set('plant/7/state', 'off');
});

test('sessions are listed, watched, changed, subscribed and closed', async (t) => {
  const [filter, options] = ['Team is "watched"', { ...ADMIN, properties: { Team: 'watched' } }];
  const [control, early] = [await open(t), await open(t, options)];
  const stop = new AbortController();
  const changes = control.watchSessions(filter, { signal: stop.signal });
  const next = async () => {
    const { type, session, code } = (await changes.next()).value;
    return [type, session.id, code ?? session.properties.Floor];
  };
  assert.deepEqual(await next(), ['present', early.id, undefined]);
  const late = await open(t, options);
  assert.deepEqual(await next(), ['opened', late.id, undefined]);
  assert.deepEqual((await control.sessions(filter)).map(({ id }) => id).sort(), [early.id, late.id].sort());
  assert.equal(await control.changeSessions(late.id, { set: { Floor: '3' }, addRoles: ['GUEST'] }), 1);
  assert.deepEqual(await next(), ['changed', late.id, '3']);
  assert.ok((await late.info()).roles.includes('GUEST'));
  assert.deepEqual([(await control.sessionInfo(late.id)).properties.Floor, await control.sessionInfo('f'.repeat(16))], ['3', undefined]);

  await control.set('news/today', 'rain');
  const events = early.events();
  assert.equal(await control.selectFor([early.id], below('news')), 1);
  while ((await events.next()).value.value !== 'rain');
  assert.equal(await control.deselectFor([early.id], below('news')), 1);
  while ((await events.next()).value.type !== 'unsubscribed');

  await assert.rejects(control.closeSessions({}), TypeError);
  assert.equal(await early.closeSessions({ filter }), 1);
  assert.deepEqual(await next(), ['closed', late.id, 221]);
  const last = changes.next();
  stop.abort();
  assert.ok((await last).done);
});

// Other test files hold locks on the same node.
async function locksOf(client) {
  const { locks = [] } = await client.read({ locks: null });
  return locks.filter(({ session }) => session === client.id).map(({ name }) => name);
}

test('an authentication handler allows, denies and abstains', async (t) => {
  applyRules('set authentication handlers ["system" "staff"]');
  t.after(() => applyRules('set authentication handlers []'));
  const [server, failures] = [await open(t), []];
  const verdicts = {
    ann: () => ({ allow: { roles: ['OPERATOR'], properties: { Floor: '2' }, validFor: 3_600_000 } }),
    bob: () => ({ deny: 'not today' }),
    cyd: () => undefined,
    dan: () => true,
    fay: () => Promise.reject(new Rejection('on leave')),
    gus: () => ({ allow: { valid_for: 1 } }),
    eve: () => Promise.reject(new Error('the directory is down')),
  };
  const handler = await server.handleAuthentication('staff', ({ principal }) => verdicts[principal](), (error) => failures.push(error));
  const ann = await open(t, { principal: 'ann', password: 'x' });
  const { principal, roles, properties } = await ann.info();
  assert.deepEqual([principal, roles.includes('OPERATOR'), properties.Floor], ['ann', true, '2']);
  assert.ok(properties.$ExpiryTime);
  for (const name of ['bob', 'cyd', 'dan', 'eve', 'fay', 'gus']) {
    await assert.rejects(connect(url, { principal: name, password: 'x' }), { name: 'BadCredentials' }, name);
  }
  assert.deepEqual(failures.map(({ message }) => message.split(';')[0]), ['the directory is down', 'allow has no option "valid_for"']);
  await ann.reauthenticate(ADMIN);
  assert.equal((await ann.info()).principal, 'admin');
  await handler.close();
  assert.deepEqual(await locksOf(server), []);
});

test('several authentication handlers serve one name, and receive tokens', async (t) => {
  applyRules('set authentication handlers ["system" "tokens"]');
  t.after(() => applyRules('set authentication handlers []'));
  const decide = ({ token, properties }) => token === 'opaque' ? { allow: { principal: `of-${properties.Desk}` } } : undefined;
  const [first, second] = [await open(t), await open(t)];
  const handler = await first.handleAuthentication('tokens', decide);
  assert.deepEqual(await locksOf(first), [`authenticator:tokens@${first.id}`]);
  await second.handleAuthentication('tokens', decide);
  await handler.close();
  await first.close();
  const client = await open(t, { token: 'opaque', properties: { Desk: '4' } });
  assert.equal((await client.info()).principal, 'of-4');
});

test('a client that is confined to an odd branch subscribes and unsubscribes there', async (t) => {
  const branch = 'users/a+b@example.com (x)';
  applyRules(`add principal "odd" "password" ["ODD"]
    isolate path "users"
    set "ODD" path "${branch}" permissions [SELECT_TOPIC READ_TOPIC UPDATE_TOPIC MODIFY_TOPIC]`);
  const session = await open(t, { principal: 'odd', password: 'password' });
  await session.set(`${branch}/note`, 1);
  const [events, values] = [session.events(), []];
  const off = await new Promise((resolve, reject) => {
    const end = session.on(below(branch), (path, value) => values.push([path, value]), reject, () => resolve(end));
  });
  assert.deepEqual(values, [[`${branch}/note`, 1]]);
  let isUnsubscribed = false;
  (async () => {
    for await (const { type } of events) isUnsubscribed ||= type === 'unsubscribed';
  })();
  off();
  await until(() => isUnsubscribed);
});

test('overlapping changes of sessions apply in the order of their calls', async (t) => {
  const [control, other] = [await open(t), await open(t)];
  const filter = `$SessionId is "${other.id}"`;
  const targets = [{ filter }, { filter: 'has (' }, { filter }, other.id];
  const outcomes = await Promise.allSettled(targets.map((target, turn) => control.changeSessions(target, { set: { Turn: `${turn}` } })));
  assert.deepEqual(outcomes.map(({ value }) => value), [1, undefined, 1, 1]);
  assert.equal((await control.sessions(filter))[0].properties.Turn, '3');
});

test('a waiting change of a session is overtaken neither by a write nor by close', async (t) => {
  const [control, other] = [await open(t), await open(t)];
  const filter = `$SessionId is "${other.id}"`;
  const crowd = await Promise.all(Array.from({ length: 17 }, () => open(t)));
  const targets = [{ filter }, [other.id, ...crowd.map(({ id }) => id)], { filter: `${filter} or has Nothing` }, other.id];
  const calls = targets.map((target, turn) => control.changeSessions(target, { set: { Turn: `${turn}` } }));
  const written = control.set(`ordered/${other.id}`, 1).then(() => other.info());
  await control.close();
  assert.deepEqual(await Promise.all(calls), [1, 18, 1, 1]);
  assert.equal((await written).properties.Turn, '3');
});

test('the examples of the manual run', async (t) => {
  const [session, other] = [await open(t), await open(t)];
  const replies = [];
  await runExamples('javascript.md', 'Requests', { session, other, Rejection, console: { log: (reply) => replies.push(reply) } });
  await runExamples('javascript.md', 'Locks and exclusive writers', { session, makeReport: () => 'all is well' });
  assert.deepEqual([...replies, (await session.get('reports/newest')).value], ['Hello Ann, from admin', 'all is well']);
});
