// Workers of work queues.

import { READ_MS, WAIT_MS } from '../connection/reads.mjs';
import { ENDED, QuorateError, TRANSIENT, reasonOf } from '../errors.mjs';
import { abortable, sleep } from '../time.mjs';
import { decode } from '../values.mjs';

const BATCH_JOBS_MAX = 256;
const FAILURE_PAUSE_MS = 500;
/** A worker outlasts a change of roles (203), and the end of a session that is renewed. */
const PASSING = [...TRANSIENT, ...ENDED, 203, 225];

/** @param {string} name @param {number} count */
function checkCount(name, count) {
  if (!Number.isInteger(count) || count < 1 || count > BATCH_JOBS_MAX) {
    throw new RangeError(`${name} must be an integer from 1 to ${BATCH_JOBS_MAX}`);
  }
}

/** @param {Own.Channel} channel @param {string} queue @param {Wire.Job} fields @returns {Api.Job} */
function jobOf({ commands }, queue, { timestamp_ms: time, lease_ms: lease, value, ...fields }) {
  /** @param {string} result @param {unknown} [error] @param {number} [delay] */
  const settle = async (result, error, delay) => {
    const reason = error === undefined ? error : reasonOf(error);
    const report = { receipt: fields.receipt, result, error: reason, delay_ms: delay && Math.ceil(delay) };
    return (await commands.send({ take_jobs: { queue, settle: [report] } })).reply?.jobs?.stale === 0;
  };
  return {
    ...fields,
    value: decode(fields.type, value),
    time: new Date(time),
    lease,
    done: () => settle('done'),
    retry: (error, delay) => settle('retry', error, delay),
    reject: (error) => settle('reject', error),
    extend: (duration) => settle('extend', undefined, duration),
    release: (delay) => settle('release', undefined, delay),
  };
}

/** @param {Own.Channel} channel @param {string} queue @param {number} max @param {number} wait @returns {Promise<boolean>} */
function awaitJobs({ reads }, queue, max, wait) {
  const query = { await_jobs: { queue, max, wait_ms: Math.ceil(Math.min(wait, WAIT_MS)) } };
  return reads.read(query, wait > 0 ? { timeout: READ_MS } : { level: 'linearizable' });
}

/** @param {Own.Channel} channel @param {string} queue @param {number} max */
async function leaseJobs(channel, queue, max) {
  const { index, reply } = await channel.commands.send({ take_jobs: { queue, max } });
  /** @type {Wire.Job[]} */
  const jobs = reply?.jobs?.count ? await channel.reads.read({ jobs: { queue, lease: index } }) : [];
  return jobs.map((fields) => jobOf(channel, queue, fields));
}

/** @type {(channel: Own.Channel, ...given: Own.Given<'takeJobs'>) => Own.Result<'takeJobs'>} */
export async function takeJobs(channel, queue, { max = 1, wait = 0 } = {}) {
  checkCount('max', max);
  if (!(wait >= 0)) throw new RangeError('wait must be a number of milliseconds');
  const until = performance.now() + wait;
  for (let left = wait; ; ) {
    const jobs = (await awaitJobs(channel, queue, max, left)) ? await leaseJobs(channel, queue, max) : [];
    left = until - performance.now();
    if (jobs.length > 0 || left <= 0) return jobs;
  }
}

/** If a report is lost, the lease expires and the job runs again. @param {Api.Job} job @param {(job: Api.Job) => unknown} handler */
async function runJob(job, handler) {
  let isExtending = false;
  let isSettled = false;
  const timer = setInterval(async () => {
    if (isExtending || isSettled) return;
    isExtending = true;
    await job.extend().catch(() => {});
    isExtending = false;
  }, job.lease / 3);
  /** The handler's own report counts even if it is lost, so that a rejected job is never done. @type {<T>(report: T) => T} */
  const settling = (report) => {
    isSettled = true;
    return report;
  };
  try {
    await handler({
      ...job,
      done: () => settling(job.done()),
      retry: (error, delay) => settling(job.retry(error, delay)),
      reject: (error) => settling(job.reject(error)),
      release: (delay) => settling(job.release(delay)),
    });
    if (!isSettled) await job.done().catch(() => {});
  } catch (error) {
    console.warn(`quorate: attempt ${job.attempt} of the job ${job.id} failed:`, error);
    await job.retry(error).catch(() => {});
  } finally {
    clearInterval(timer);
  }
}

/** @type {(channel: Own.Channel, ...given: Own.Given<'work'>) => Own.Result<'work'>} */
export async function workQueue(channel, queue, handler, { concurrency = 1, signal } = {}) {
  checkCount('concurrency', concurrency);
  if (typeof handler !== 'function') throw new TypeError('pass a function that handles a job');
  channel.checkOpen();
  /** @type {Set<Promise<unknown>>} */
  const running = new Set();
  try {
    while (!signal?.aborted && channel.isOpen) {
      try {
        if (running.size >= concurrency) {
          await Promise.race(running);
          continue;
        }
        if (!(await abortable(awaitJobs(channel, queue, concurrency - running.size, WAIT_MS), signal))) continue;
        for (const job of await leaseJobs(channel, queue, concurrency - running.size)) {
          /** @type {Promise<unknown>} */
          const run = runJob(job, handler).then(() => running.delete(run));
          running.add(run);
        }
      } catch (error) {
        if (signal?.aborted || !channel.isOpen) break;
        if (!(error instanceof QuorateError && (PASSING.includes(error.code) || 'outcomeUnknown' in error))) throw error;
        await sleep(FAILURE_PAUSE_MS);
      }
    }
    if (channel.over?.error) throw channel.over.error;
  } finally {
    await Promise.all(running);
  }
}
