// The jobs of work queues.

import { reasonOf } from '../errors.mjs';
import { decode } from '../values.mjs';

export const BATCH_JOBS_MAX = 256;

/** @param {string} receipt @param {string} result @param {unknown} [error] @param {number} [delay] @returns {Wire.Report} */
export function reportOf(receipt, result, error, delay) {
  return { receipt, result, error: error === undefined ? error : reasonOf(error), delay_ms: delay && Math.ceil(delay) };
}

/** Returns false if the receipt is stale. @param {Own.Channel} channel @param {string} queue @param {Wire.Report} report */
export async function settleJob({ commands }, queue, report) {
  return (await commands.send({ take_jobs: { queue, settle: [report] } })).reply?.jobs?.stale === 0;
}

/** @param {Wire.Job} fields @param {(report: Wire.Report) => Promise<boolean>} settle @returns {Api.Job} */
export function jobOf({ timestamp_ms: time, lease_ms: lease, value, ...fields }, settle) {
  const { receipt } = fields;
  return Object.assign(fields, {
    value: decode(fields.type, value),
    time: new Date(time),
    lease,
    done: () => settle(reportOf(receipt, 'done')),
    retry: /** @type {Api.Job['retry']} */ ((error, delay) => settle(reportOf(receipt, 'retry', error, delay))),
    reject: /** @type {Api.Job['reject']} */ ((error) => settle(reportOf(receipt, 'reject', error))),
    extend: /** @type {Api.Job['extend']} */ ((duration) => settle(reportOf(receipt, 'extend', undefined, duration))),
    release: /** @type {Api.Job['release']} */ ((delay) => settle(reportOf(receipt, 'release', undefined, delay))),
  });
}
