// The hooks of `quorate/react`, in strict mode.

import assert from 'node:assert/strict';
import { createRequire } from 'node:module';
import { test } from 'node:test';
import { setTimeout as pause } from 'node:timers/promises';

import { load } from '../browser.mjs';
import { FakeNode } from '../fake_node.mjs';
import { ADMIN, behindRelay, open, until, url } from './node.mjs';

// Silences the notice that this renderer is deprecated. The test of the example uses the one for browsers.
globalThis.IS_REACT_NATIVE_TEST_ENVIRONMENT = true;
const { StrictMode, createElement, useLayoutEffect } = load('react');
const { create } = load('react-test-renderer');
const { QuorateProvider, usePresence, useSeries, useSession, useSessionState, useTopic, useTopics } = await import(
  createRequire(`${process.env.QUORATE_PROJECT}/`).resolve('quorate/react')
);

function Probe({ use, shown }) {
  const result = use();
  useLayoutEffect(() => void shown.push(result));
  return null;
}

/** Renders one component for each function. `shown` has what they have returned in each commit. */
function render(t, options, ...uses) {
  const shown = [];
  const tree = (hooks) => {
    const probes = hooks.map((use, key) => createElement(Probe, { use, shown, key }));
    return createElement(StrictMode, null, createElement(QuorateProvider, options, probes));
  };
  const root = create(tree(uses), { unstable_isConcurrent: true, unstable_strictMode: true });
  t.after(() => root.unmount());
  return { shown, now: () => shown.at(-1), update: (...hooks) => root.update(tree(hooks)), unmount: () => root.unmount() };
}

test('components share one session and one selection, and leave none behind', async (t) => {
  const admin = await open(t);
  await admin.set('metals/gold', 1);
  const use = () => useTopic('metals/gold');
  const page = render(t, { url: [url], ...ADMIN, properties: { Page: 'shared' } }, use, use);
  await until(() => page.now()?.value === 1);
  assert.ok(page.shown.every(({ value, loading }) => loading === (value === undefined)));
  const selections = async () => (await admin.read({ sessions: { filter: 'Page is "shared"' } })).sessions.map((it) => it.selections ?? 0);
  assert.deepEqual(await selections(), [1]);
  page.update(use);
  await admin.set('metals/gold', 2);
  await until(() => page.now().value === 2);
  await admin.remove('metals/gold');
  await until(() => page.now().value === undefined);
  page.update();
  await until(async () => `${await selections()}` === '0');
  page.unmount();
  await until(async () => (await selections()).length === 0);
});

test('refusals are reported', async (t) => {
  const page = render(t, { url, ...ADMIN }, () => [useTopics('?('), useTopic('a//b'), useTopic(undefined), useTopic('none')]);
  await until(() => page.now()?.every(({ loading }) => !loading));
  assert.deepEqual(page.now().map(({ error }) => error?.code), [309, 309, undefined, undefined]);
  const refused = render(t, { url, principal: 'admin', password: 'wrong' }, useSessionState);
  await until(() => refused.now()?.status === 'closed');
  assert.equal(refused.now().error.name, 'BadCredentials');
  const mistaken = render(t, { url, renew: true }, useSessionState);
  await until(() => mistaken.now()?.status === 'closed');
  assert.match(mistaken.now().error.message, /no option "renew"/);
  const offline = render(t, { url, token: () => Promise.reject(new TypeError('fetch failed')) }, useSessionState);
  await until(() => offline.now()?.error);
  assert.equal(offline.now().status, 'connecting');
});

test('presence changes its value without leaving, and ends with the component or the session', async (t) => {
  const admin = await open(t);
  const values = [];
  await new Promise((resolve, reject) => admin.on('?here/ann/', (_, value) => values.push(value), reject, resolve));
  const as = (value) => () => ({ ...usePresence('here', { user: 'ann', value }), session: useSession() });
  const page = render(t, { url, ...ADMIN }, as({ mood: 1 }));
  await until(() => page.now()?.members.length === 1);
  assert.deepEqual(page.now().members, [{ user: 'ann', session: page.now().session.id, value: { mood: 1 } }]);
  for (const [count, hooks] of [[2, [as({ mood: 2 })]], [3, []], [4, [as({ mood: 3 })]]]) {
    page.update(...hooks);
    await until(() => values.length === count);
  }
  await admin.closeSessions(page.now().session.id);
  await until(() => values.length === 5);
  assert.deepEqual(values, [{ mood: 1 }, { mood: 2 }, undefined, { mood: 3 }, undefined]);
});

test('a position is rendered as a whole, and an expired session is replaced', async (t) => {
  const node = await FakeNode.start();
  t.after(() => node.stop());
  const page = render(t, { url: node.url }, () => ({ ...useTopics('?a/'), ...useSessionState() }));
  const link = await node.connections.next('a connection');
  await link.welcome();
  const { n } = await link.lines.next('a selection');
  const item = (t) => ({ item: { t, path: `a/${t}`, type: 'json' }, version: '0.5', v: 0 });
  const lines = [
    { p: '1.0', events: { lineage: '9' } },
    { ok: [n, 1, '1.0'] },
    { p: '1.0', initial: { request: n, bulk: 1 } },
    item('1'),
    item('2'),
    { bulk_end: { count: 2 } },
    { p: '2.0', t: '1', v: 1 },
    [{ p: '2.0.1', t: '2', v: 1, last: true }, { p: '3.0', t: '1', v: 2 }],
    { p: '3.0.1', t: '2', v: 2, last: true },
  ];
  for (const line of lines) {
    link.send(...[line].flat());
    await pause(20);
  }
  await until(() => page.now().values.get('a/2') === 2);
  const torn = page.shown.filter(({ values }) => values.get('a/1') !== values.get('a/2'));
  assert.deepEqual(torn, []);

  link.send({ close: { code: 222, text: 'expired' } });
  await until(() => page.now().status === 'reconnecting');
  const next = await node.connections.next('a new connection');
  assert.equal((await next.welcome({ session: '0000000000002233' })).resume, undefined);
  assert.equal((await next.lines.next('a selection')).command.select.selector, '?a/');
  await until(() => page.now().status === 'connected');
});

test('in a renewal, the hooks keep their values and presence moves to the new session', async (t) => {
  const { relay, admin, expire, options } = await behindRelay(t);
  await admin.set('hooked/count', 1);
  for (const value of 'abc') await admin.set('hooked/series', value, { properties: { TIME_SERIES: 'true', TIME_SERIES_RETAINED_RANGE: 'limit 100' } });
  const page = render(t, { url, ...options }, () => ({
    count: useTopic('hooked/count').value,
    series: useSeries('hooked/series', { last: 2 }),
    refused: useSeries('hooked/count').error?.name,
    members: usePresence('hooked/online', { user: 'ann', value: 1 }).members,
    session: useSession(),
  }));
  const text = () => page.now()?.series.events.map(({ value }) => value).join('');
  await until(() => text() === 'bc' && page.now().members.length === 1 && page.now().refused === 'NotTimeSeries');
  const { session } = page.now();
  page.shown.splice(0, page.shown.length - 1);
  await expire(session);
  await admin.append('hooked/series', 'd');
  relay.cut();
  await until(() => text() === 'bcd' && `${page.now().members.map((member) => member.session)}` === session.id);
  assert.ok(page.shown.every(({ count, series }) => count === 1 && series.events.length >= 2));
  await page.now().series.loadOlder();
  await until(() => text() === 'abcd' && !page.now().series.more);
});
