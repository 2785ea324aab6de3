// The loop of a worker. See `docs/clients/behaviour.md`, "Workers".

import { READ_MS, WAIT_MS } from '../connection/reads.mjs';
import { ENDED, QuorateError, TRANSIENT } from '../errors.mjs';
import { sleep, within } from '../time.mjs';
import { BATCH_JOBS_MAX, jobOf, reportOf, settleJob } from './jobs.mjs';

const RETRY_DELAY_MS_MAX = 30 * 24 * 3_600_000;
const FINISH_MS = 30_000;
const FAILURE_PAUSE_MS = 500;
/** A worker outlasts a change of roles (203), a forgotten answer (205), and the end of a session that is renewed. */
const PASSING = [...TRANSIENT, ...ENDED, 203, 205, 225];

/** The lease of the handler that the current code is part of. Browsers have no such storage. @type {Own.LeaseStorage | undefined} */
let handledLease;

/** @param {Own.Lease} lease */
const extensionTime = ({ renewedAt, length }) => renewedAt + length / 3;
const endOfTurn = () => new Promise((resolve) => (Object(globalThis).setImmediate ?? queueMicrotask)(resolve));

/** Has one command in flight, which carries the due extensions and the results, and fills the free places. */
export class QueueWorker {
  #channel;
  #queue;
  #handler;
  #concurrency;
  /** @type {Set<Own.Lease>} */
  #running = new Set();
  /** @type {{ lease: Own.Lease, report: Wire.Report }[]} */
  #results = [];
  /** The number of jobs that are leased, but not read yet. */
  #arriving = 0;
  #isReady = false;
  #isPolling = false;
  #isStopping = false;
  #isOver = false;
  /** @type {unknown} */
  #failure;
  #resume = () => {};
  /** Called when the worker is stopping and no handler runs. */
  #drained = () => {};

  /** @param {Own.Channel} channel @param {string} queue @param {(job: Api.Job) => unknown} handler @param {number} concurrency */
  constructor(channel, queue, handler, concurrency) {
    this.#channel = channel;
    this.#queue = queue;
    this.#handler = handler;
    this.#concurrency = concurrency;
    const hooks = Object(globalThis).process?.getBuiltinModule?.('node:async_hooks');
    handledLease ??= hooks && new hooks.AsyncLocalStorage();
  }

  get runsCaller() {
    const lease = handledLease?.getStore();
    return lease !== undefined && this.#running.has(lease);
  }

  stop() {
    this.#isStopping = true;
    this.#wake();
  }

  async run() {
    const drained = new Promise((resolve) => (this.#drained = () => resolve(true)));
    const serving = this.#serve();
    await Promise.race([drained, serving]);
    if (!(await within(FINISH_MS, serving))) console.warn(`quorate: the worker of ${this.#queue} has stopped without an answer, so jobs may run again`);
    this.#isOver = true;
    const failure = this.#channel.over?.error ?? this.#failure;
    if (failure) throw failure;
  }

  async #serve() {
    while (!this.#isOver && (!this.#isStopping || this.#running.size + this.#results.length + this.#arriving > 0)) {
      const now = performance.now();
      const free = this.#isStopping ? 0 : this.#concurrency - this.#running.size - this.#arriving;
      const running = [...this.#running];
      const due = running.filter((lease) => extensionTime(lease) <= now);
      if (due.length + this.#results.length > 0 || (free > 0 && this.#isReady)) {
        await this.#exchange(due, this.#results.splice(0, BATCH_JOBS_MAX - due.length), free);
        continue;
      }
      if (free > 0 && !this.#isPolling) this.#poll(free);
      await within(Math.min(...running.map(extensionTime)) - now, new Promise((resolve) => (this.#resume = () => resolve(true))));
      if (this.#results.length > 0) await endOfTurn();
    }
    return true;
  }

  /** @param {Own.Lease[]} due @param {{ lease: Own.Lease, report: Wire.Report }[]} results @param {number} free */
  async #exchange(due, results, free) {
    const settle = [...due.map(({ receipt, length }) => reportOf(receipt, 'extend', undefined, length)), ...results.map(({ report }) => report)];
    let sentAt = 0;
    this.#isReady = false;
    const answer = await this.#persist(async (isRepeat) => {
      if (isRepeat && settle.length === 0) return undefined;
      if (isRepeat) for (const { lease } of results) lease.isQuiet = true;
      sentAt = performance.now();
      // A repeat takes no jobs, because the worker may have been stopped meanwhile.
      return this.#channel.commands.send({ take_jobs: { queue: this.#queue, settle, max: isRepeat ? 0 : free } }, { timeout: Infinity, isUrgent: true });
    });
    const { count = 0, stale = 0 } = answer?.reply?.jobs ?? {};
    if (stale > 0) this.#logLost(stale, [...due, ...results.map(({ lease }) => lease)]);
    for (const lease of due) lease.renewedAt = sentAt;
    if (answer && count > 0) this.#receive(answer.index, count, sentAt);
  }

  /**
   * A receipt that is stale before its lease could expire belongs to a job that was finished or deleted.
   * @param {number} stale @param {Own.Lease[]} leases
   */
  #logLost(stale, leases) {
    const late = leases.filter(({ isQuiet, renewedAt, length }) => !isQuiet && renewedAt + length <= performance.now());
    if (late.length === 0) return;
    console.warn(`quorate: lost the lease of ${Math.min(stale, late.length)} of these jobs, which may run twice: ${late.map(({ id }) => id).join(', ')}`);
    for (const lease of late) lease.isQuiet = true;
  }

  /** @param {number} max */
  async #poll(max) {
    this.#isPolling = true;
    const query = { await_jobs: { queue: this.#queue, max, wait_ms: WAIT_MS } };
    this.#isReady = Boolean(await this.#persist(() => this.#channel.reads.read(query, { timeout: READ_MS })));
    this.#isPolling = false;
    this.#wake();
  }

  /** @param {string} index @param {number} count @param {number} renewedAt */
  async #receive(index, count, renewedAt) {
    this.#arriving += count;
    /** @type {Wire.Job[] | undefined} */
    const jobs = await this.#persist(() => this.#channel.reads.read({ jobs: { queue: this.#queue, lease: index } }, { timeout: Infinity }));
    for (const fields of jobs ?? []) {
      const lease = { id: fields.id, receipt: fields.receipt, length: fields.lease_ms, renewedAt, isQuiet: false };
      if (this.#isStopping) this.#results.push({ lease, report: reportOf(lease.receipt, 'release') });
      else this.#handle(lease, fields);
    }
    this.#arriving -= count;
    this.#wake();
  }

  /** @param {Own.Lease} lease @param {Wire.Job} fields */
  async #handle(lease, fields) {
    /** The handler's first result. The worker repeats it unless it has been answered. @type {Wire.Report | undefined} */
    let own;
    let isSettled = false;
    /** @param {Wire.Report} report */
    const settle = async (report) => {
      const { result, delay_ms: delay = 0 } = report;
      // An invalid report would make the node refuse the worker's whole command.
      if (result !== 'extend' && delay >= 0 && delay <= RETRY_DELAY_MS_MAX) own ??= report;
      const isValid = await settleJob(this.#channel, this.#queue, report);
      isSettled ||= result !== 'extend';
      return isValid;
    };
    let report = reportOf(lease.receipt, 'done');
    this.#running.add(lease);
    try {
      const [handler, job] = [this.#handler, jobOf(fields, settle)];
      await (handledLease ? handledLease.run(lease, handler, job) : handler(job));
    } catch (error) {
      console.warn(`quorate: attempt ${fields.attempt} of the job ${fields.id} failed:`, error);
      report = reportOf(lease.receipt, 'retry', error);
    }
    this.#running.delete(lease);
    lease.isQuiet ||= Boolean(own);
    if (!isSettled) this.#results.push({ lease, report: own ?? report });
    this.#wake();
  }

  /** Repeats a call while its failures pass. Any other failure stops the worker. @template T @param {(isRepeat: boolean) => Promise<T>} call */
  async #persist(call) {
    for (let isRepeat = false; !this.#isOver; isRepeat = true) {
      try {
        return await call(isRepeat);
      } catch (error) {
        const passes = error instanceof QuorateError && (PASSING.includes(error.code) || 'outcomeUnknown' in error);
        if (!passes || !this.#channel.isOpen) {
          if (this.#channel.isOpen) this.#failure ??= error;
          this.stop();
          break;
        }
        await sleep(FAILURE_PAUSE_MS);
      }
    }
    return undefined;
  }

  #wake() {
    this.#resume();
    if (this.#isStopping && this.#running.size === 0) this.#drained();
  }
}

/** The workers of a session, which finish their jobs before it closes. */
export class QueueWorkers {
  /** @type {Map<QueueWorker, Promise<void>>} */
  #runs = new Map();
  /** @type {Promise<void> | undefined} */
  #closed;

  /** @param {QueueWorker} worker @param {AbortSignal} [signal] */
  async run(worker, signal) {
    if (this.#closed || signal?.aborted) return;
    const stop = () => worker.stop();
    const run = worker.run();
    this.#runs.set(worker, run);
    signal?.addEventListener('abort', stop);
    try {
      await run;
    } finally {
      signal?.removeEventListener('abort', stop);
      this.#runs.delete(worker);
    }
  }

  /** A handler cannot wait for its own end, so it only begins the close. @param {Own.Channel} channel */
  async close(channel) {
    this.#closed ??= this.#runs.size > 0 ? this.#finish().then(() => channel.close()) : channel.close();
    if (![...this.#runs.keys()].some((worker) => worker.runsCaller)) await this.#closed;
  }

  async #finish() {
    for (const worker of this.#runs.keys()) worker.stop();
    if (await within(FINISH_MS, Promise.allSettled(this.#runs.values()))) return;
    console.warn(`quorate: closing with jobs that are unfinished after ${FINISH_MS / 1000} s, and will run again`);
  }
}
