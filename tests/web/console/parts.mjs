// Parts of the console without a browser: run it with `node --test tests/web/console/parts.mjs`.

import assert from 'node:assert/strict';
import { readFileSync, readdirSync } from 'node:fs';
import { test } from 'node:test';
import { setImmediate as turn, setTimeout as pause } from 'node:timers/promises';

/** As much of an element as these parts use. */
class FakeElement {
  children = [];
  style = {};
  dataset = {};
  clientHeight = 1000;
  scrollTop = 0;
  ariaDisabled = null;
  #listeners = {};

  constructor(tag) {
    this.tag = tag;
  }

  setAttribute(name, value) {
    this[name] = value;
  }

  removeAttribute(name) {
    delete this[name];
  }

  addEventListener(type, listener) {
    this.#listeners[type] = listener;
  }

  replaceChildren(...children) {
    this.children = [];
    this.append(...children);
  }

  append(...children) {
    for (const child of children) this.insertBefore(child, null);
  }

  insertBefore(child, before) {
    if (child instanceof FakeElement) {
      child.remove();
      child.parent = this;
    }
    this.children.splice(before ? this.children.indexOf(before) : this.children.length, 0, child);
  }

  remove() {
    if (this.parent) this.parent.children = this.parent.children.filter((child) => child !== this);
  }

  get cells() {
    return this.children;
  }

  get options() {
    return this.children;
  }

  get firstChild() {
    return this.children[0];
  }

  get textContent() {
    return this.children.map((child) => child.textContent ?? child).join('');
  }

  set textContent(text) {
    this.children = [text];
  }

  setCustomValidity() {}

  showModal() {}

  close() {
    this.send('close');
  }

  /** The elements in it for which `is` holds. */
  all(is) {
    const inside = this.children.filter((child) => child instanceof FakeElement).flatMap((child) => child.all(is));
    return is(this) ? [this, ...inside] : inside;
  }

  /** The rows of the table with this name, as the texts of their cells. */
  rows(name) {
    const [grid] = this.all((one) => one.tag === 'table' && one['aria-label'] === name);
    return grid.all((one) => one.tag === 'tr').slice(1).map((row) => row.cells.map((cell) => cell.textContent));
  }

  button(text) {
    return this.all((one) => one.tag === 'button' && one.textContent === text)[0];
  }

  send(type, event) {
    return this.#listeners[type]({ target: this, preventDefault() {}, ...event });
  }
}

const copied = [];
const body = new FakeElement('body');
const browser = {
  document: { createElement: (tag) => new FakeElement(tag), documentElement: {}, body },
  location: { origin: 'http://127.0.0.1:7403' },
  navigator: { clipboard: { writeText: (text) => copied.push(text) } },
  getComputedStyle: () => ({ fontSize: '15px' }),
  requestAnimationFrame: setImmediate,
  setInterval() {},
  ResizeObserver: class {
    observe() {}
  },
};
for (const [name, value] of Object.entries(browser)) Object.defineProperty(globalThis, name, { value, configurable: true });

const { shell } = await import('../../../src/web/console/pages/acts.mjs');
const { log } = await import('../../../src/web/console/pages/log.mjs');
const { network } = await import('../../../src/web/console/pages/network.mjs');
const { activityOf } = await import('../../../src/web/console/pages/session.mjs');
const { sessions } = await import('../../../src/web/console/pages/sessions.mjs');
const { settings } = await import('../../../src/web/console/pages/settings.mjs');
const { topics: topicsPage } = await import('../../../src/web/console/pages/topics.mjs');
const { views } = await import('../../../src/web/console/pages/views.mjs');
const { alerts } = await import('../../../src/web/console/parts/alerts.mjs');
const { ticks } = await import('../../../src/web/console/parts/chart.mjs');
const { lags } = await import('../../../src/web/console/parts/lags.mjs');
const { numeric } = await import('../../../src/web/console/parts/plot.mjs');
const { recorded, samples } = await import('../../../src/web/console/parts/samples.mjs');
const { tree } = await import('../../../src/web/console/parts/tree.mjs');

/** Until what was read is drawn. */
async function drawn() {
  for (let turns = 0; turns < 9; turns += 1) await turn();
}

/**
 * The console loads all of its pages at startup. An operator on a slow link of 1.6 Mbit/s, such as a phone during an incident,
 * gets this many bytes in about a second. The client library is not counted.
 */
const CONSOLE_BYTES_MAX = 200_000;

test('the console is small, and its first page needs only a part of it', () => {
  const root = new URL('../../../src/web/console/', import.meta.url);
  const first = new Set(['index.html', 'style.css'].map((file) => new URL(file, root).href));
  const load = (file) => {
    if (first.has(file)) return;
    first.add(file);
    for (const [, other] of readFileSync(new URL(file), 'utf8').matchAll(/ from '(\.[^']+)'/g)) load(new URL(other, file).href);
  };
  load(new URL('app.mjs', root).href);
  load(new URL('pages/overview.mjs', root).href);
  const all = readdirSync(root, { recursive: true }).filter((file) => file.includes('.')).map((file) => new URL(file, root).href);
  assert.ok(first.size < all.length / 2, 'most files are loaded later');
  const bytes = all.reduce((sum, file) => sum + readFileSync(new URL(file)).length, 0);
  assert.ok(bytes <= CONSOLE_BYTES_MAX, `${bytes} bytes`);
});

test('the history of a member becomes points of the charts', () => {
  const text = 'age_ms,quorate_updates_applied_total,le +Inf,le 0.001\n30000,0,,\n20000,500,4,4\n10000,700,5,4\n';
  const nodes = recorded([{ node: 'n1', text }, { node: 'n2', text: '' }]);
  assert.deepEqual([...nodes.keys()], ['n1']);
  const points = (metric) => nodes.get('n1').points[metric].map(([time, value]) => [Math.round((Date.now() - time) / 10000), Math.round(value)]);
  assert.deepEqual(points('quorate_updates_applied_total'), [[2, 50], [1, 20]]);
  assert.deepEqual(points('quorate_disk_flush_seconds'), [[2, 1], [1, 20000]]);
});

test('links have their figures, and acts on members show their effects before them', async () => {
  const text = `quorate_peer_round_trip_seconds{peer="n2"} 0.0004
quorate_peer_round_trip_seconds{peer="n3"} 0
quorate_peer_connected_timestamp_seconds{peer="n3"} 1000000
`;
  const figures = samples(async () => ({ nodes: [{ node: 'n1', text }] }), () => {});
  await drawn();
  const asked = [];
  let answer;
  const read = (query) => new Promise((resolve) => {
    asked.push(query);
    answer = resolve;
  });
  const page = network({ read, samples: figures, refresh() {} });
  const nodes = [['n1', 'ready'], ['n2', 'ready'], ['n3', null]].map(([name, state]) => ({ name, state, membership: 'voter', sessions: 7 }));
  page.status({ nodes, quorum: { live: 2, needed: 2, voters: 3 }, missing_links: [], leader: 'n1', term: 4 });
  const [one, two, three] = page.element.rows('Connections between members');
  assert.deepEqual([one.slice(0, 3), two, three], [
    ['n1', '·', '0.4 ms'], ['n2', 'connected', '·', 'down'], ['n3', 'unreachable', 'unreachable', '·'],
  ]);
  assert.match(one[3], /^down since 1970-01-1/);

  page.element.all((element) => element.tag === 'select')[0].value = 'n2';
  for (const [button, query, effects] of [
    ['Drain it …', { drain_member: 'n2' }, ['Sessions that move7', 'Nodes left to serve clientsn1']],
    ['Remove it …', { remove_member: 'n2' }, ['Voters3 → 2', 'Live2 → 1', 'NO QUORUM']],
  ]) {
    page.element.button(button).send('click');
    await drawn();
    const [dialog] = body.children;
    for (const effect of [...effects, 'Type n2 to confirm']) assert.ok(dialog.textContent.includes(effect), effect);
    dialog.children[0].send('submit');
    await drawn();
    assert.deepEqual(asked.splice(0), [query]);
    assert.ok(dialog.button('Close') && dialog.textContent.includes('does not withdraw it'));
    answer();
    await drawn();
    assert.equal(body.children.length, 0);
  }
});

test('settings that differ between the nodes come first and are marked', async () => {
  const details = [['n1', '/a'], ['n2', '/b']].map(([node, dir]) => ({ node, text: JSON.stringify({ 'cluster.expect': 2, dir }) }));
  details.push({ node: 'n3', text: '', missing: { text: 'not connected' } });
  const { element } = settings({ read: async () => ({ nodes: details }) });
  await drawn();
  assert.deepEqual(element.rows('Node settings'), [['dir', '/a', '/b'], ['cluster.expect', '2', '2']]);
  assert.equal(element.all((one) => one.className === 'changed').length, 2);
  assert.ok(element.textContent.includes('n3: not connected'));
});

test('the definition of a remote server has a column for each member', async () => {
  const remotes = [{ remote: { name: 'paris', branch: 'fr' }, position: '401.65535.4294967295' }];
  const { element } = views({ read: async () => ({ remotes, views: [], mappings: [] }) });
  await drawn();
  assert.deepEqual(element.rows('Remote servers'), [['paris', 'fr', '401']]);
});

test('the overview knows the alerts of Prometheus, and a healthy cluster has none', () => {
  const member = (name, more) => ({ name, state: 'ready', committed_index: 5000, last_index: 5000, ...more });
  const open = (status, now = {}, free = [], restarts = [1, 2], queues = [{ name: 'q', oldest_ms: 600_000, dead: 0 }]) => {
    const usual = { quorum: { live: 3, needed: 2, voters: 3 }, nodes: [member('n1')], state_bytes: 80, state_limit_bytes: 100 };
    const before = { 'le 0.05': 0, 'le 20': 0, overloaded: 7, quorate_sessions_lagged_total: 3 };
    const sampled = { recent: [before], now: { ...before, 'le 0.05': 199, 'le 20': 200, ...now }, points: { quorate_disk_free_bytes: free }, restarts };
    return alerts({ ...usual, ...status }, { nodes: new Map([['n1', sampled]]) }, queues).map((alert) => alert.name.replace('Quorate', ''));
  };
  const hour = 3_600_000;
  assert.deepEqual(open({}, { quorate_certificate_remaining_seconds: 15 * 86400 }, [[0, 600], [hour, 500]]), []);
  assert.deepEqual(open({ quorum: { live: 1, needed: 1, voters: 1 } }, {}, [[0, 600], [60_000, 1]]), []);
  const cases = {
    NoQuorum: [{ quorum: { live: 1, needed: 2, voters: 3 } }],
    NoSpareVoter: [{ quorum: { live: 2, needed: 2, voters: 3 } }],
    StateDiverged: [{ nodes: [member('n1', { state: 'quarantined' })] }],
    FollowerBehind: [{ nodes: [member('n1'), member('n2', { last_index: 3999 })] }],
    ClockDiffers: [{ nodes: [member('n1', { clock_offset_ms: 1999 }), member('n2', { clock_offset_ms: -2000 })] }],
    DiskSlow: [{}, { 'le 0.05': 190 }],
    DiskFillsUp: [{}, {}, [[0, 400], [hour, 300]]],
    FilesQuarantined: [{}, { quorate_quarantine_bytes: 1 }],
    CertificateExpires: [{}, { quorate_certificate_remaining_seconds: 13 * 86400 }],
    WebCertificateExpires: [{}, { quorate_web_certificate_remaining_seconds: -1 }],
    StateNearLimit: [{ state_bytes: 81 }],
    IssuerKeysUnreadable: [{}, { quorate_issuers_failing: 1 }],
    BackupBehind: [{}, { quorate_backup_lag_seconds: 301 }],
    RestartsOften: [{}, {}, [], [1, 2, 3]],
    Overloaded: [{}, { overloaded: 8 }],
    SessionsBehind: [{}, { quorate_sessions_behind: 500, quorate_sessions_behind_oldest_seconds: 40 }],
    LoginsWaiting: [{}, { quorate_logins_waiting_oldest_seconds: 9 }],
    QueueBehind: [{}, {}, [], [], [{ name: 'a', oldest_ms: 600_001 }, { name: 'b', oldest_ms: hour }]],
    QueueDeadJobs: [{}, {}, [], [], [{ name: 'a', dead: 1 }]],
    SessionsLag: [{}, { quorate_sessions_lagged_total: 4 }],
  };
  for (const [name, facts] of Object.entries(cases)) assert.deepEqual(open(...facts), [name]);
  const rules = readFileSync(new URL('../../../docs/deploy/prometheus/alerts.yaml', import.meta.url), 'utf8');
  for (const name of Object.keys(cases)) assert.ok(rules.includes(`alert: Quorate${name}\n`), name);
});

test('the restarts of a node count for an hour', () => {
  const starts = [[100, 1], [90, 2], [50, 2], [40, 3], [30, 3], [20, 4], [0, 4]];
  const text = ['age_ms,process_start_time_seconds', ...starts.map(([minutes, start]) => `${minutes * 60_000},${start}`)].join('\n');
  const { now, restarts } = recorded([{ node: 'n1', text }]).get('n1');
  assert.deepEqual(restarts.map((time) => (now.time - time) / 60_000), [40, 20]);
});

test('axes have round numbers around all values', () => {
  assert.deepEqual(ticks([0, 190.7 * 2 ** 20], true).map((value) => value / 2 ** 20), [0, 64, 128, 192]);
  assert.deepEqual(ticks([-5, 9.875]), [-5, 0, 5, 10]);
  assert.deepEqual(ticks([1941.5, 1946]), [1940, 1942, 1944, 1946]);
  for (const values of [[], [0], [7], [-7, -7], [1e18, 1e18 + 128], [1e-300, 3e-300]]) {
    const marks = ticks(values);
    assert.ok(marks[0] < marks.at(-1) && values.every((value) => marks[0] <= value && value <= marks.at(-1)), `${values}: ${marks}`);
  }
});

test('numbers are found in values', () => {
  assert.deepEqual([2n ** 60n, '7', null, new Uint8Array(1)].map((value) => numeric(value)), [[[]], [], [], []]);
  assert.deepEqual(numeric({ a: 1, b: { 'c.d': [2, 'x'] }, e: true }), [['a'], ['b', 'c.d', '0']]);
});

test('rates never compare two connections, and a member without a report is named', () => {
  const report = (node, epoch, at) => ({ node, text: JSON.stringify({ connection: { epoch }, disconnection: { at_ms: at } }) });
  const nodes = [report('n1', 1, 9), report('n2', 2, 5), { node: 'n3', text: '' }];
  assert.deepEqual(activityOf({ nodes }, { epoch: 1 }),
    { connection: { epoch: 2 }, previous: undefined, disconnection: { at_ms: 9, node: 'n1' }, silent: ['n3'] });
  assert.deepEqual(activityOf({ nodes }, { epoch: 2 }).previous, { epoch: 2 });
});

test('a search continues through pages without a match', async () => {
  const info = { session: 'c', principal: 'ann', roles: [], properties: {} };
  const pages = { first: { sessions: [], next: 'a' }, a: { sessions: [], next: 'b' }, b: { sessions: [{ info }] } };
  const page = sessions({ read: async ({ find_sessions: search }) => (search ? pages[search.page.after ?? 'first'] : { nodes: [] }) });
  page.update({ text: 'ann' });
  await drawn();
  assert.deepEqual(page.element.rows('Sessions').map((row) => row.slice(0, 2)), [['c', 'ann']]);
});

test('a member that lists no lags is not taken for one whose sessions have none', async () => {
  const head = 'session,entries,ms\n';
  const nodes = [{ node: 'n1', text: `${head}a1,900,\na2,4,20\n`, is_cut: true }, { node: 'n2', text: head }, { node: 'n3', text: '' }];
  assert.deepEqual(await lags(async () => ({ nodes })), {
    behind: new Map([['a1', { entries: 900, ms: undefined }], ['a2', { entries: 4, ms: 20 }]]), complete: new Set(['n2']), silent: ['n3'],
  });
});

test('log lines of the nodes are merged by their time', async () => {
  const lines = {
    n1: `2026-12-01T10:00:00.000002Z  INFO quorate::node: the node serves event="Q-005"\n`,
    n2: `{"timestamp":"2026-12-01T10:00:00.000003Z","level":"WARN","message":"slow","event":"Q-305"}\n`,
  };
  const nodes = Object.entries(lines).map(([node, text]) => ({ node, text }));
  const read = (query) => (query.node_details ? Promise.resolve({ nodes }) : new Promise(() => {}));
  const page = log({ read, entry: () => 1, me: () => ({ session: '00000000000000a1' }) });
  page.update({ kind: 'line' });
  const rows = () => page.element.rows('Newest first').map(([, , what, who, details]) => [what, who, details]);
  while (!rows().length) await pause(20);
  page.close();
  assert.deepEqual(rows(), [
    ['WARN Q-305', 'n2', 'message":"slow","event":"Q-305"}'], ['INFO Q-005', 'n1', 'quorate::node: the node serves event="Q-005"'],
  ]);
});

test('all log lines of a node that is back are read, also if another one has left meanwhile', async () => {
  const [asked, aloud] = [[], []];
  const read = async ({ node_details: details }) => {
    if (!details) return new Promise(() => {});
    asked.push(details.log_lines);
    const away = asked.length === 1 ? 'n1' : 'n2';
    return { nodes: ['n1', 'n2'].map((node) => ({ node, text: '', missing: node === away ? { text: 'not connected' } : undefined })) };
  };
  const page = log({ read, entry: () => 1, me: () => ({ session: '00000000000000a1' }) });
  for (const alert of page.element.all((one) => one.role === 'alert')) {
    alert.replaceChildren = (...texts) => {
      aloud.push(...texts);
      alert.children = texts;
    };
  }
  page.update({ kind: 'line' });
  while (asked.length < 4) await pause(20);
  page.close();
  assert.deepEqual(asked.map((ms) => ms > 60_000), [true, false, true, false]);
  assert.deepEqual(aloud, ['n1: not connected. ', 'n2: not connected. '], 'a text is read aloud once');
});

test('live values end at a number of topics', async () => {
  let [take, stopped] = [undefined, 0];
  const watch = (selector, taking) => {
    take = taking;
    return () => { stopped += 1; };
  };
  const page = topicsPage({ read: async () => ({ rows: [] }), watch });
  page.update({ live: '1' });
  for (let at = 0; at < 10_000; at += 1) take({ path: `a/${at}`, value: at });
  take({ path: 'a/0', value: 1 });
  // It had no value.
  take({ path: 'b', type: 'unsubscribed' });
  assert.equal(stopped, 0);
  take({ path: 'b', value: 1 });
  assert.equal(stopped, 1);
  assert.ok(page.element.textContent.includes('Choose a narrower selector'));
});

test('what is copied for a shell contains values as they are', async () => {
  const context = { me: () => ({ principal: 'ann' }) };
  const commands = async (...facts) => {
    const [cli, curl] = shell(context, ...facts);
    for (const button of [cli, curl]) await button.send('click');
    return copied.splice(0);
  };
  const url = 'http://127.0.0.1:7403/v1/topics';
  assert.deepEqual(await commands('a/b'), ['quorate topics get a/b', `curl -u ann ${url}/a/b`]);
  assert.deepEqual(await commands("it's", () => '@/etc/passwd', () => '78.3'), [
    "quorate topics set 'it'\\''s' '@/etc/passwd'",
    `curl -u ann -X PUT -H 'If-Match: "78.3"' --data-raw '@/etc/passwd' 'http://127.0.0.1:7403/v1/topics/it'\\''s'`,
  ]);
  assert.equal((await commands('a', () => '--null', () => ''))[0], 'quorate topics set -- a --null');
});

test('a branch is read once, however often it is opened meanwhile', async () => {
  const topics = ['a/b', 'a/c', 'd'].map((path) => ({ path, type: 'json' }));
  const queries = [];
  const { element, show } = tree(async (query) => {
    if (query.deep_branches) queries.push(query);
    await turn();
    return { rows: query.from ? topics.slice(0, 2) : topics, more: false };
  }, () => {}, async () => undefined);
  const [, view] = element.children;
  const rows = () => view.children[0].children.map((row) => row.title);
  const press = (key) => view.send('keydown', { key });
  const drawn = async () => {
    for (let turns = 0; turns < 5; turns += 1) await turn();
  };
  await show('?.*//');
  await drawn();
  assert.deepEqual(rows(), ['a', 'd']);
  press('ArrowRight');
  press('ArrowRight');
  await drawn();
  assert.deepEqual([rows(), queries.length], [['a', 'a/b', 'a/c', 'd'], 2]);
  // Nothing is above a topic of the first level.
  press('End');
  press('ArrowLeft');
  await drawn();
  assert.equal(view['aria-activedescendant'], 'topic-3');
});
