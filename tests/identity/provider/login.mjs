// Login with the tokens of a provider, through key rotation, revocation, expiry and outages. `run` starts it. The tests share
// one cluster and run in order.

import assert from 'node:assert/strict';
import { execFile } from 'node:child_process';
import { createHmac } from 'node:crypto';
import { once } from 'node:events';
import { readFileSync } from 'node:fs';
import { after, before, test } from 'node:test';
import { setTimeout as sleep } from 'node:timers/promises';
import { promisify } from 'node:util';

import { connect } from '../../../clients/javascript/quorate.mjs';
import { IdentityProvider, load } from './provider.mjs';

const { QUORATE_URLS, QUORATE_PASSWORD, QUORATE_PROGRAM, QUORATE_DIR, QUORATE_TIMED } = process.env;
const NODES = QUORATE_URLS.split(',');
const [EXPIRED, BAD_CREDENTIALS, REVOKED] = [225, 402, 409];
const LIMIT = { timeout: 120_000 };
const REVOCATION_MS_MAX = 1_000;
const provider = await IdentityProvider.start('trusted');

const quorate = async (...words) => (await promisify(execFile)(QUORATE_PROGRAM, words)).stdout;
const kill = (node) => process.kill(Number(readFileSync(`${QUORATE_DIR}/${node}/pid`, 'utf8')), 'SIGKILL');
const encoded = (value) => Buffer.from(JSON.stringify(value)).toString('base64url');
const part = (token, at) => JSON.parse(Buffer.from(token.split('.')[at], 'base64url'));
/** The code with which a session ends. */
const ending = (session) => new Promise((resolve) => {
  session.addEventListener('closed', (event) => resolve(event.error?.code));
});

/** One attempt to log in and read, over HTTP. */
async function attempt(node, token) {
  const response = await fetch(`${node}/v1/topics/shared/a`, { headers: { authorization: `Bearer ${token}` } });
  const text = await response.text();
  return response.ok ? { status: 200 } : { status: response.status, code: JSON.parse(text).code, text };
}

/** Waits until every node accepts a token. */
async function accepted(token) {
  const end = Date.now() + 90_000;
  for (const node of NODES) {
    for (let last; (last = await attempt(node, token).catch((error) => error)).status !== 200; await sleep(100)) {
      assert.ok(last.status !== 401 && Date.now() < end, `${node}: ${last.text ?? last}`);
    }
  }
}

async function asAdmin(act) {
  const admin = await connect(NODES, { principal: 'admin', password: QUORATE_PASSWORD });
  await act(admin).finally(() => admin.close());
}

before(async () => {
  const script = `trust issuer "corp" url "${provider.url}" audience "quorate" roles ["USER"]
    set "USER" path "shared" permissions [SELECT_TOPIC READ_TOPIC]`;
  await asAdmin(async (admin) => {
    await admin.read({ change_security: { id: '0', script } });
    await admin.set('shared/a', 1);
  });
  // A login before the first read would use up the one read that clients may cause in ten seconds.
  while (provider.keyReads === 0) await sleep(50);
  await accepted(await provider.token('ann'));
}, LIMIT);

after(() => provider.stop());

test('no login is refused while the key is rotated', LIMIT, async (context) => {
  const [reads, kids] = [provider.keyReads, new Set()];
  let [logins, afterRotation] = [0, 0];
  const logIn = async (node) => {
    while (afterRotation < 30) {
      if ((logins += 1) === 12) await provider.rotate();
      const token = await provider.token('ann');
      kids.add(part(token, 0).kid);
      if (kids.size > 1) afterRotation += 1;
      // The client repeats a login that takes too long on a busy machine, and fails if it is refused.
      await (await connect(node, { token, connectTimeout: 60_000 })).close();
    }
  };
  await Promise.all([...NODES, ...NODES].map(logIn));
  assert.equal(kids.size, 2);
  // Each election causes a read, so a busy machine has more than one.
  context.diagnostic(`${provider.keyReads - reads} reads of the keys for ${logins} logins`);
  assert.ok(provider.keyReads > reads && provider.keyReads - reads < afterRotation);
});

test('a wrong audience, issuer or algorithm is refused with its cause', LIMIT, async (context) => {
  const other = await IdentityProvider.start();
  context.after(() => other.stop());
  const valid = await provider.token('ann');
  const [, claims, signature] = valid.split('.');
  const headed = (alg) => `${encoded({ ...part(valid, 0), alg })}.${claims}`;
  const keys = await (await fetch(`${provider.url}/jwks`)).text();
  const wrong = [
    [await provider.token('ann', { audience: 'other' }), /audience/],
    [await other.token('ann'), /issuer/],
    [`${headed('none')}.`, /algorithm/],
    [`${headed('HS256')}.${createHmac('sha256', keys).update(headed('HS256')).digest('base64url')}`, /algorithm/],
    [`${headed('PS256')}.${signature}`, /algorithm/],
    [valid.replace(claims, encoded({ ...part(valid, 1), sub: 'bob' })), /signature/],
  ];
  await Promise.all(wrong.map(async ([token, cause], at) => {
    const { status, code, text } = await attempt(NODES[at % NODES.length], token);
    assert.deepEqual([status, code], [401, BAD_CREDENTIALS], text);
    const { detail } = JSON.parse(text);
    assert.match(detail, cause);
    assert.match(detail, /^the token\b.*; .* \(402\)$/);
    await assert.rejects(connect(NODES, { token, connectTimeout: 60_000 }), { code, message: detail });
  }));
  assert.equal(other.keyReads, 0);
});

test('keys are read only from a server with a trusted certificate for its name, or from loopback', LIMIT, async (context) => {
  const all = await Promise.all(['untrusted', 'misnamed', undefined].map((name) => IdentityProvider.start(name)));
  context.after(() => all.forEach((one) => one.stop()));
  const [untrusted, misnamed, plain] = all;
  const apply = (line) => asAdmin((admin) => admin.read({ change_security: { id: '0', script: all.map(line).join('\n') } }));
  await apply(({ url }, at) => `trust issuer "p${at}" url "${url}" audience "quorate" roles ["USER"]`);
  for (const one of [untrusted, misnamed]) {
    while (one.handshakeErrors.length + one.keyReads === 0) await sleep(50);
    assert.equal(one.keyReads, 0);
  }
  await accepted(await plain.token('ann'));
  await apply((_, at) => `remove issuer "p${at}"`);
});

test('a revocation has ended the sessions and refuses the token on all nodes', LIMIT, async (context) => {
  const token = await provider.token('eve');
  await accepted(token);
  const sessions = await Promise.all(NODES.map((node) => connect(node, { token })));
  const ends = Promise.all(sessions.map(ending));
  const admins = await Promise.all(NODES.map((node) => connect(node, { principal: 'admin', password: QUORATE_PASSWORD })));
  context.after(() => Promise.all(admins.map((admin) => admin.close())));
  const since = performance.now();
  await quorate('security', 'revoke', 'corp:eve');
  // A node that acknowledges a later write has applied the revocation.
  await Promise.all(admins.map((admin) => admin.set('shared/a', 1)));
  const refusals = Promise.all(NODES.map(async (node, at) => {
    const [answer, open] = await Promise.all([
      attempt(node, token),
      admins[at].sessions("$Principal is 'corp:eve'"),
      assert.rejects(connect(node, { token, connectTimeout: 60_000 }), { code: REVOKED }),
    ]);
    assert.deepEqual([answer.status, answer.code, open], [401, REVOKED, []], answer.text);
  }));
  const [ms] = await Promise.all([ends.then(() => Math.round(performance.now() - since)), refusals]);
  context.diagnostic(`${ms} ms from the start of the command until all nodes had applied it and all sessions had ended`);
  if (QUORATE_TIMED) assert.ok(ms <= REVOCATION_MS_MAX, `the revocation took ${ms} ms`);
  await accepted(await provider.token('bob'));
});

test('expiry disconnects an MQTT client, and its session keeps the messages', LIMIT, async () => {
  const open = async (seconds) => {
    const password = await provider.token('pump', { seconds });
    const options = { clientId: 'pump', username: 'any', password, clean: false, reconnectPeriod: 0 };
    return load('mqtt').connect(`${NODES[0].replace('http', 'ws')}/mqtt`, options);
  };
  const first = await open(600);
  await once(first, 'connect');
  await first.subscribeAsync('shared/orders', { qos: 1 });
  await first.endAsync();
  const expiring = await open(2);
  await once(expiring, 'connect');
  await new Promise((resolve) => expiring.on('error', () => {}).once('close', resolve));
  const admin = { username: 'admin', password: QUORATE_PASSWORD, reconnectPeriod: 0 };
  const sender = await load('mqtt').connectAsync(`${NODES[1].replace('http', 'ws')}/mqtt`, admin);
  await sender.publishAsync('shared/orders', 'stop', { qos: 1 });
  await sender.endAsync();
  const last = await open(600);
  const message = once(last, 'message');
  assert.equal((await once(last, 'connect'))[0].sessionPresent, true);
  assert.equal(String((await message)[1]), 'stop');
  await last.endAsync();
});

test('a token that expires during a failover ends its session, unless it was renewed', LIMIT, async () => {
  const { leader } = JSON.parse(await quorate('cluster', 'status', '--json'));
  const others = NODES.filter((_, at) => `n${at + 1}` !== leader);
  assert.equal(others.length, 2);
  const token = await provider.token('ann', { seconds: 6 });
  const [expiring, renewed] = await Promise.all([connect(others, { token }), connect(others, { token })]);
  const end = ending(expiring);
  await renewed.read({ reauthenticate: { token: await provider.token('ann') } });
  await sleep(Math.max(0, part(token, 1).exp * 1_000 - Date.now() - 200));
  kill(leader);
  assert.equal(await end, EXPIRED);
  await accepted(await provider.token('ann'));
  assert.equal((await renewed.fetch('>shared/a')).length, 1);
  await renewed.close();
});

test('logins work after the whole cluster has restarted while the provider is down', LIMIT, async () => {
  const token = await provider.token('bob');
  provider.stop();
  for (const node of ['n1', 'n2', 'n3']) kill(node);
  await accepted(token);
});
