// What follows from the figures of a work queue.

/** The threshold of the alert QuorateQueueBehind. */
const AGE_MS_MAX = 10 * 60000;
/** The state of a queue says how full it is from this share of a limit. */
const FULL_SHARE_MIN = 0.8;

/** The states of jobs, with their members in the figures of a queue. @type {[string, Answer.QueueCount][]} */
export const STATES = [['Waiting', 'waiting'], ['Leased', 'leased'], ['Retrying', 'retrying'], ['Delayed', 'delayed'], ['Dead', 'dead']];

/** The heading of the figure `dropped`, which does not count the jobs that an operator drops. */
export const LOST = 'Lost when full';

/** A text that changes when a worker or an operator changes the job. @param {Answer.Job} job */
export const versionOf = (job) => JSON.stringify([job.state, job.attempt, job.worker, job.error]);

/** @param {Answer.Queue} queue */
export const depth = (queue) => STATES.reduce((sum, [, member]) => sum + queue[member], 0);

/** @param {Answer.Queue} queue */
export const isLate = (queue) => queue.oldest_ms > AGE_MS_MAX;

/**
 * The state of a queue, and its class.
 * @param {Answer.Queue} queue @returns {[string, string]}
 */
export function stateOf(queue) {
  const used = Math.max(depth(queue) / queue.options.max_jobs, queue.bytes / queue.options.max_bytes);
  const states = [queue.paused && 'paused', used >= FULL_SHARE_MIN && `${Math.floor(100 * used)} % full`].filter(Boolean);
  return states.length ? [states.join(', '), 'warning'] : ['active', 'good'];
}
