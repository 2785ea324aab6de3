// Parts of the console without a browser: run it with `node --test tests/web/console/parts.mjs`.

import assert from 'node:assert/strict';
import { readFileSync, readdirSync } from 'node:fs';
import { test } from 'node:test';

import { alerts } from '../../../src/web/console/parts/alerts.mjs';
import { ticks } from '../../../src/web/console/parts/chart.mjs';
import { span } from '../../../src/web/console/parts/dom.mjs';
import { sentence } from '../../../src/web/console/parts/errors.mjs';
import { lags } from '../../../src/web/console/parts/lags.mjs';
import { numeric } from '../../../src/web/console/topics/plot.mjs';
import { recorded } from '../../../src/web/console/parts/samples.mjs';
import { merged } from '../../../src/web/console/security/difference.mjs';

test('the first page needs only a part of the console', () => {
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
});

test('the history of a member becomes points of the charts', () => {
  const text = 'age_ms,quorate_updates_applied_total,le +Inf,le 0.001\n30000,0,,\n20000,500,4,4\n10000,700,5,4\n';
  const nodes = recorded([{ node: 'n1', text }, { node: 'n2', text: '' }]);
  assert.deepEqual([...nodes.keys()], ['n1']);
  const points = (metric) => nodes.get('n1').points[metric].map(([time, value]) => [Math.round((Date.now() - time) / 10000), Math.round(value)]);
  assert.deepEqual(points('quorate_updates_applied_total'), [[2, 50], [1, 20]]);
  assert.deepEqual(points('quorate_disk_flush_seconds'), [[2, 1], [1, 20000]]);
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

test('a member that lists no lags is not taken for one whose sessions have none', async () => {
  const head = 'session,entries,ms\n';
  const nodes = [{ node: 'n1', text: `${head}a1,900,\na2,4,20\n`, is_cut: true }, { node: 'n2', text: head }, { node: 'n3', text: '' }];
  assert.deepEqual(await lags(async () => ({ nodes })), {
    behind: new Map([['a1', { entries: 900, ms: undefined }], ['a2', { entries: 4, ms: 20 }]]), complete: new Set(['n2']), silent: ['n3'],
  });
});

test('a duration keeps its second unit', () => {
  assert.deepEqual([0, 999, 1500, 90_000, 3_600_000, 90_000_000].map((ms) => span(ms)), ['0 ms', '999 ms', '1 s', '1 min 30 s', '1 h', '1 d 1 h']);
});

test('an error becomes a sentence with its remedy', () => {
  assert.match(sentence({ code: 506, message: 'Deadline (506)' }), /^No node has answered in time\. Check/);
  assert.equal(sentence({ code: 401, message: 'permission denied (401): this needs MODIFY_TOPIC' }),
    'Permission denied: this needs MODIFY_TOPIC (error 401). Ask an administrator for a role with this permission.');
  assert.equal(sentence(new Error('Choose a topic.')), 'Choose a topic.');
});

test('a merge of rules undoes no new password and no removal', () => {
  const script = (...lines) => lines.map(([name, hash, roles]) => `add principal "${name}" hash "${hash}" [${roles}]\n`).join('');
  const base = script(['ann', 'old', ''], ['gone', 'g', ''], ['bob', 'old', ''], ['eve', 'e', '']);
  const mine = script(['ann', 'old', '"A"'], ['gone', 'g', '"A"'], ['eve', 'e', '"A"']);
  const theirs = script(['ann', 'new', ''], ['bob', 'new', ''], ['eve', 'e', '']);
  assert.equal(merged(base, mine, theirs), script(['ann', 'new', ''], ['eve', 'e', '"A"']));
  assert.equal(merged(script(['ann', 'old', '']), 'add principal "ann" "a new password" []', '').trim(), '');
});
