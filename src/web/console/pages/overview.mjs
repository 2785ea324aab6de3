// The first page: health, rates, memory, open alerts, the largest branches and the slowest clients.

import { alerts } from '../parts/alerts.mjs';
import { chart } from '../parts/chart.mjs';
import { article, bytes, count, fill, h, span } from '../parts/dom.mjs';
import { lags, lagText, sessionOf } from '../parts/lags.mjs';
import { live } from '../parts/live.mjs';
import { address } from '../parts/route.mjs';
import { FIGURES, lines } from '../parts/samples.mjs';
import { table } from '../parts/table.mjs';

const ROWS_MAX = 8;
const CHART_MS = 5 * 60000;
const CLIENTS_MS = 5000;
/** A node visits every topic for this read. */
const BRANCHES_MS = 30000;
const [UPDATES, EVENTS] = ['quorate_updates_applied_total', 'quorate_events_delivered_total'];
const CHARTED = [UPDATES, EVENTS, 'process_resident_memory_bytes'];

/** @type {MakePage} */
export function overview({ read, samples }) {
  const [tiles, ofBranches, ofClients, path] = [h('dl', { class: 'tiles' }), h('p', { class: 'quiet' }), h('p', { class: 'quiet' }), h('p')];
  const charts = FIGURES.filter(([metric]) => CHARTED.includes(metric)).map(([metric, title, print]) => ({ metric, ...chart(title, print) }));
  /** @type {Table<Alert>} */
  const open = table('Open alerts', [
    ['Severity', 'severity', { mark: (one) => (one.severity === 'critical' ? 'bad' : 'warning') }], ['Alert', 'name'], ['Details', 'text'],
  ], { wraps: true });
  // Without the cluster's status, an empty table would claim that there are no alerts.
  open.element.hidden = true;
  /** @type {Table<Answer.Branch>} */
  const largest = table('Largest branches', [
    ['Branch', 'path', { href: (one) => (one.topics > 1 ? address('overview', { branch: one.path }) : address('topics', { select: selectorOf(one.path) })) }],
    ['Topics', (one) => count(one.topics), { value: (one) => one.topics }],
    ['Memory', (one) => bytes(one.bytes), { value: (one) => one.bytes }],
  ], { key: (one) => one.path, wraps: true });
  /** @type {Table<Answer.Session & Lag>} */
  const slowest = table('Slowest clients', [
    ['Principal', (one) => one.principal || '(anonymous)', { href: (one) => address('sessions', { id: one.session }) }],
    ['Client identifier', (one) => one.properties.$ClientId], ['Address', (one) => one.properties.$ClientIP], ['Node', 'node'],
    ['Lag', (one) => lagText(one), { value: (one) => one.entries }],
  ], { key: (one) => one.session, wraps: true });
  /** @type {string | undefined} */
  let below;
  /** @type {Answer.Queue[]} */
  let queues = [];

  /** @param {Answer.Status} status @param {boolean} isCurrent */
  function draw(status, isCurrent) {
    const { nodes, quorum, state_bytes: size, state_limit_bytes: limit } = status;
    const found = alerts(status, samples, queues);
    open.show(isCurrent ? found : [], !isCurrent && 'Unknown, because no node answers.');
    open.element.hidden = false;
    const there = nodes.filter((node) => node.state);
    const ready = nodes.filter((node) => node.state === 'ready').length;
    const rates = (/** @type {string} */ metric) => there.flatMap(({ name }) => samples.nodes.get(name)?.points[metric].at(-1)?.[1] ?? []);
    const sum = (/** @type {number[]} */ values) => (values.length ? Math.round(values.reduce((all, value) => all + value)) : NaN);
    const [health, mark] = !isCurrent ? ['Unknown', 'bad'] : quorum.live < quorum.needed ? ['No quorum', 'bad']
      : ready < nodes.length ? ['Degraded', 'warning'] : found.length ? ['Has alerts', 'warning'] : ['Healthy', 'good'];
    fill(tiles,
      tile('Health', h('span', { class: mark }, health), isCurrent ? `${ready} of ${nodes.length} members ready` : 'no node answers'),
      // Every member applies every update.
      tile('Updates', count(Math.round(Math.max(...rates(UPDATES)))), 'per second'),
      tile('Events delivered', count(sum(rates(EVENTS))), 'per second'),
      tile('Sessions', count(sum(there.flatMap(({ name }) => samples.nodes.get(name)?.now?.quorate_sessions_hosted ?? []))), 'connected'),
      tile('Topics', count(Math.max(...there.map((node) => node.topics ?? 0))), 'replicated'),
      tile('Memory of the state', bytes(size), limit
        ? [`of ${bytes(limit)} `, h('meter', { value: size, max: limit, high: 0.8 * limit, 'aria-label': 'Share of the limit' })] : 'no limit'),
      ...status.backup ? [tile('Backup', `${span(status.backup.age_ms)} ago`, `entry ${status.backup.entry}`)] : []);
    const end = Date.now();
    for (const { metric, show } of charts) show(lines(samples, metric, end - CHART_MS), end - CHART_MS, end);
  }

  const branches = live([largest.element, ofBranches], () => read({ branches: below ?? null }), (found) => {
    largest.show(found.branches.slice(0, ROWS_MAX));
    fill(ofBranches, found.is_cut && 'There are too many topics to count them all, so later paths are missing.');
  }, BRANCHES_MS);

  async function slowClients() {
    const { behind, silent } = await lags(read);
    const slow = [...behind].sort(([, one], [, other]) => other.entries - one.entries);
    const listed = await Promise.all(slow.slice(0, ROWS_MAX).map(async ([id, lag]) => {
      const one = await sessionOf(read, id);
      return one ? [{ ...one.info, ...lag }] : [];
    }));
    return { listed: listed.flat(), silent };
  }

  const clients = live([slowest.element, ofClients], slowClients, ({ listed, silent }) => {
    slowest.show(listed, 'No client is behind.');
    fill(ofClients, silent.length > 0 && `No figures from ${silent.join(', ')}.`);
  }, CLIENTS_MS);
  const alerting = live(open.element, () => read('queues').catch(withoutQueues), (found) => { queues = found; }, CLIENTS_MS);

  return {
    element: article('Overview', tiles, alerting.element, h('div', { class: 'charts few' }, charts.map((one) => one.element)),
      h('div', { class: 'split' }, h('div', branches.element, path), clients.element)),
    status: draw,
    update(now) {
      below = now.branch;
      const parent = below?.split('/').slice(0, -1).join('/');
      fill(path, below && [`Below ${below}. `, h('a', { href: address('overview', { branch: parent }) }, 'Up one level')]);
      branches.restart();
    },
  };
}

/** An operator who may not see the queues still gets the other alerts. @param {Failure} error */
const withoutQueues = (error) => (error.code === 401 ? [] : Promise.reject(error));

/** The selector of a branch. @param {string} path */
const selectorOf = (path) => `?${path.replace(/[\\^$.*+?()[\]{}|]/g, '\\$&')}//`;

/** @param {string} name @param {Child} value @param {Child} note */
const tile = (name, value, note) => h('div', h('dt', name), h('dd', h('b', value), h('small', note)));
