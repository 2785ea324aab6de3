// The calls that take the jobs of work queues.

import { READ_MS, WAIT_MS } from '../connection/reads.mjs';
import { BATCH_JOBS_MAX, jobOf, settleJob } from './jobs.mjs';
import { QueueWorker } from './worker.mjs';

/** @param {string} name @param {number} count */
function checkCount(name, count) {
  if (!Number.isInteger(count) || count < 1 || count > BATCH_JOBS_MAX) {
    throw new RangeError(`${name} must be an integer from 1 to ${BATCH_JOBS_MAX}`);
  }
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
  return jobs.map((fields) => jobOf(fields, (report) => settleJob(channel, queue, report)));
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

/** @type {(channel: Own.Channel, workers: Own.QueueWorkers, ...given: Own.Given<'work'>) => Own.Result<'work'>} */
export async function workQueue(channel, workers, queue, handler, { concurrency = 1, signal } = {}) {
  checkCount('concurrency', concurrency);
  if (typeof handler !== 'function') throw new TypeError('pass a function that handles a job');
  channel.checkOpen();
  await workers.run(new QueueWorker(channel, queue, handler, concurrency), signal);
}
