// The ways in which a row is timed.
import { objectOf, report, say } from './conversation.mjs';

/** @import { Row } from './conversation.mjs' */
/** @typedef {() => unknown} Closer */

let number = (Date.now() * 1000) % 1e9;

const now = () => performance.now() / 1000;
/** @param {number} seconds */
export const sleep = (seconds) => new Promise((done) => { setTimeout(done, 1000 * seconds); });
/** @param {number} count */
export const range = (count) => Array.from({ length: count }, (_, at) => at);

/** @param {number[]} times */
function percentiles(times) {
  const sorted = Float64Array.from(times).sort();
  return times.length ? { p50: 1000 * sorted[sorted.length >> 1], p99: 1000 * sorted[Math.floor(sorted.length * 0.99)] } : {};
}

/**
 * Keeps `window` operations in flight, first to warm up and then timed. An operation that gives false was refused.
 * @param {Row} row @param {(n: number, place: number) => unknown} operation
 */
export async function repeat(row, operation) {
  /** @type {number[]} */
  let times = [];
  let began = 0; let refused = 0;
  /** @param {number} place @param {number} until */
  const worker = async (place, until) => {
    for (let ended = 0; ended < until;) {
      const sent = now();
      const outcome = await operation((number += 1), place);
      ended = now();
      if (outcome === false) refused += 1; else times.push(ended - sent);
    }
  };
  for (const [phase, seconds] of [row.warm, row.seconds].entries()) {
    if (phase === 1) say({ start: true });
    [times, began, refused] = [[], now(), 0];
    if (seconds) await Promise.all(range(row.window).map((place) => worker(place, began + seconds)));
  }
  await report(times.length * row.each, now() - began, { ...percentiles(times), note: refused ? `${refused} refused (429)` : undefined });
}

/** @param {() => Promise<number>} action It is timed once, and gives its number of operations. */
export async function once(action) {
  say({ start: true });
  const began = now();
  await report(await action(), now() - began);
}

/**
 * Counts events. `over` resolves after the report, when all have come or the time is up.
 * @param {Row} row
 */
export function tally(row) {
  let count = 0; let first = 0;
  /** @type {(result: number[]) => void} */
  let end;
  const over = new Promise((done) => { end = done; }).then(([ops, seconds]) => report(ops, seconds));
  const add = () => {
    count += 1;
    first ||= now();
    if (count >= row.count || (count % 16 === 0 && now() - first > 2 * row.seconds)) end([count, now() - first]);
  };
  return { add, over };
}

/**
 * Reports how fast `count()` grows.
 * @param {Row} row @param {() => number} count @param {() => string | undefined} note
 */
export async function sample(row, count, note = () => undefined) {
  await sleep(row.warm);
  say({ start: true });
  const [began, before] = [now(), count()];
  while (now() - began < row.seconds && count() < row.count) await sleep(0.02);
  await report(count() - before, now() - began, { note: note() });
}

/**
 * Opens and closes one subscription repeatedly, or opens `count` of them at once.
 * @param {Row} row @param {(n: number) => Promise<Closer>} open
 */
export async function subscriptions(row, open) {
  if (row.count === 1) return repeat(row, async (n) => { await (await open(n % row.topics))(); });
  /** @type {Closer[]} */
  let closers = [];
  await once(async () => (closers = await Promise.all(range(row.count).map(open))).length);
  return Promise.all(closers.map((close) => close()));
}

/**
 * Writes at a fixed rate. Both latencies count from the planned time of a write, which its value carries.
 * The result has the deliveries, or the acknowledgements if the row has no subscribers.
 * @param {Row} row
 * @param {(key: number, value: object) => Promise<unknown>} write
 * @param {(receive: (value: any) => unknown) => Promise<Closer>} listen
 */
export async function paced(row, write, listen) {
  /** @type {[number[], number[], Promise<unknown>[]]} */
  const [delivered, acknowledged, pending] = [[], [], []];
  let from = Infinity;
  const closers = await Promise.all(range(row.subscribers).map(() => listen(({ at }) => at >= from && delivered.push(now() - at))));
  const [began, total] = [now(), Math.round(row.rate * (row.warm + row.seconds))];
  const skipped = Math.round(row.rate * row.warm);
  from = began + skipped / row.rate;
  for (let sent = 0; sent < total; await sleep(0.001)) {
    for (let at; sent < total && (at = began + sent / row.rate) <= now(); sent += 1) {
      if (sent === skipped) say({ start: true });
      const planned = at;
      const writing = write((sent * 7919) % row.topics, { ...objectOf(row, sent, row.letters - 24), at });
      pending.push(writing.then(() => planned >= from && acknowledged.push(now() - planned)));
    }
  }
  await Promise.all(pending);
  const expected = acknowledged.length * row.subscribers;
  for (const end = now() + 5; delivered.length < expected && now() < end;) await sleep(0.005);
  const { p50 = NaN, p99 = NaN } = percentiles(acknowledged);
  const note = `ack ${p50.toFixed(1)}/${p99.toFixed(1)} ms${delivered.length < expected ? `, ${expected - delivered.length} not delivered` : ''}`;
  const times = row.subscribers ? delivered : acknowledged;
  await report(times.length, now() - from, { ...percentiles(times), note: row.subscribers ? note : undefined });
  await Promise.all(closers.map((close) => close()));
}
