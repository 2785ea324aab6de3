// Figures of all nodes over time, from the metrics that the cluster gives to its clients.

import { bytes, count, span } from './dom.mjs';
import { sentence } from './errors.mjs';

const INTERVAL_MS = 5000;
// An hour.
const POINTS_MAX = 720;
// Five minutes, for alerts.
const RECENT_MAX = 60;

/** @type {Print} */
export const ms = (value) => (value === undefined ? '–' : `${count(value)} ms`);

/**
 * The limit of the bucket that has the 99th of 100 flushes since the last reading, in milliseconds.
 * @param {Reading} now @param {Reading} before
 */
export function slowest(now, before) {
  const buckets = Object.keys(now).filter((name) => name.startsWith('le '));
  const rose = buckets.map((name) => [Number(name.slice(3)), now[name] - (before[name] ?? 0)]);
  rose.sort(([one], [other]) => one - other);
  const all = rose.at(-1)?.[1] ?? 0;
  return all > 0 ? 1000 * rose.filter(([, flushes]) => flushes >= 0.99 * all)[0][0] : undefined;
}

/**
 * The charts: metric, title, form of a value, and how it follows from two readings if it is neither the metric nor its rate.
 * `telemetry/history.rs` lists the same metrics.
 * @type {Figure[]}
 */
export const FIGURES = [
  ['quorate_updates_applied_total', 'Updates per second', count],
  ['quorate_events_delivered_total', 'Events delivered per second', count],
  ['quorate_disk_flush_seconds', 'Disk flush, 99th percentile', ms, slowest],
  ['quorate_log_applied_index', 'Entries not yet applied', count, (now) => Math.max(0, now.newest - now.quorate_log_applied_index)],
  ['quorate_sessions_hosted', 'Connected sessions', count],
  ['quorate_sessions_behind', 'Sessions catching up', count],
  ['quorate_logins_waiting', 'Logins waiting', count],
  ['quorate_log_retained_seconds', 'Age of the oldest log entry', (seconds = NaN) => span(1000 * seconds)],
  ['process_resident_memory_bytes', 'Memory', bytes],
  ['quorate_disk_free_bytes', 'Free disk space', bytes],
  ['quorate_requests_refused_total', 'Requests refused per second', count],
];
const OTHERS = ['quorate_log_committed_index', 'quorate_log_bytes', 'quorate_build_info', 'quorate_peer_.*_seconds', 'quorate_quarantine_bytes',
  'quorate_.*certificate_remaining_seconds', 'quorate_sessions_lagged_total', 'quorate_issuers_failing', 'quorate_backup_lag_seconds',
  'quorate_.*_oldest_seconds', 'process_start_time_seconds'];
const FILTER = [...FIGURES.map(([metric]) => metric), ...OTHERS].join('|');

/** @param {string} metric @param {Reading} now @param {Reading} before */
function figure(metric, now, before) {
  const value = now[metric];
  if (!metric.endsWith('_total')) return value;
  // A node that has restarted counts from zero again.
  return ((value < before[metric] ? value : value - before[metric]) * 1000) / (now.time - before.time);
}

/**
 * Reads the metrics every five seconds. `nodes` has, by name, `now` with the newest reading, the `recent` ones, and `points` by metric,
 * which begin with the history that the node has kept.
 * @type {(read: Context['read'], changed: Action) => Samples}
 */
export function samples(read, changed) {
  /** @type {Samples} */
  const found = { nodes: new Map(), problem: '' };

  async function look() {
    try {
      const { nodes } = await read({ metrics: { filter: FILTER } });
      /** @type {[string, Reading][]} */
      const texts = nodes.filter((node) => !node.missing).map((node) => [node.node, parse(node.text)]);
      const newest = Math.max(...texts.map(([, now]) => now.quorate_log_committed_index));
      for (const [name, now] of texts) add(found.nodes, name, Object.assign(now, { newest, time: Date.now() }));
      for (const name of found.nodes.keys()) if (!nodes.some(({ node }) => node === name)) found.nodes.delete(name);
      found.problem = '';
    } catch (error) {
      found.problem = sentence(error);
    }
    changed();
  }

  // A node of an earlier version refuses the read.
  const history = read('metric_history').then(({ nodes }) => recorded(nodes), () => new Map());
  Promise.all([history, look()]).then(([past]) => {
    for (const [name, { points }] of found.nodes) for (const [metric, now] of Object.entries(points)) {
      now.unshift(...(past.get(name)?.points[metric] ?? []).filter((/** @type {Point} */ [time]) => !(time >= now[0]?.[0])));
    }
    changed();
  });
  setInterval(look, INTERVAL_MS);
  return found;
}

/** @param {Samples['nodes']} nodes @param {string} name @param {Reading} now */
function add(nodes, name, now) {
  const node = nodes.get(name) ?? { recent: [], points: Object.fromEntries(FIGURES.map(([metric]) => [metric, []])) };
  nodes.set(name, node);
  if (node.now) for (const [metric, , , of] of FIGURES) {
    const value = (of ? of(now, node.now) : figure(metric, now, node.now)) ?? NaN;
    if (Number.isFinite(value)) node.points[metric].push([now.time, value]);
    if (node.points[metric].length > POINTS_MAX) node.points[metric].shift();
  }
  const started = node.now?.process_start_time_seconds;
  node.restarts = (node.restarts ?? []).filter((time) => now.time - time < 3_600_000);
  if (started && now.process_start_time_seconds > started) node.restarts.push(now.time);
  node.now = now;
  node.recent = [...node.recent.slice(-RECENT_MAX), now];
}

/** The points of the nodes' histories, which are CSV. @param {{ node: string, text: string }[]} histories */
export function recorded(histories) {
  const [nodes, now] = [new Map(), Date.now()];
  for (const { node, text } of histories) {
    const [names, ...rows] = text.trim().replace('+Inf', '20').split('\n').map((line) => line.split(','));
    for (const cells of rows) {
      const row = Object.fromEntries(cells.flatMap((cell, at) => (cell ? [[names[at], Number(cell)]] : [])));
      add(nodes, node, { ...row, newest: row.quorate_log_committed_index, time: now - row.age_ms });
    }
  }
  return nodes;
}

/** A line of a chart for each node. @type {(samples: Samples, metric: string, begin: number) => Line[]} */
export const lines = ({ nodes }, metric, begin) =>
  [...nodes].sort().map(([name, { points }]) => [name, points[metric].filter(([time]) => time >= begin)]);

/**
 * Sums over all labels but those of other members, as `NAME MEMBER`; the buckets of the one histogram as `le LIMIT`.
 * `overloaded` counts the requests that were refused with error 502.
 * @param {string} text
 */
function parse(text) {
  /** @type {Reading} */
  const figures = {};
  for (const [, name, labels = '', value] of text.matchAll(/^([a-z_]+)(\{.*\})? (\S+)$/gm)) {
    const [, label, of] = /\b(le|peer)="([^"]+)"/.exec(labels) ?? [];
    // The last bucket ends at 10 s: what is slower is drawn as 20 s.
    const key = label ? `${label === 'le' ? label : name} ${of.replace('+Inf', '20')}` : name;
    figures[key] = (figures[key] ?? 0) + Number(value);
    if (labels.includes('code="502"')) figures.overloaded = Number(value);
    figures.version ??= /\bversion="([^"]+)"/.exec(labels)?.[1];
  }
  return figures;
}
