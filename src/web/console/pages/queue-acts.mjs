// The buttons and dialogs that change a work queue and its jobs.

import { act, ask } from '../parts/changes.mjs';
import { count, counted, h } from '../parts/dom.mjs';
import { versionOf } from '../parts/jobs.mjs';

const PERMISSION = 'CONTROL_SERVER';
const ACTIONS = { Retry: 'retry', Run: 'retry', Drop: 'drop' };
const EFFECTS = { Retry: 'Workers get new attempts.', Drop: 'No worker will process what you drop, and you cannot undo this.' };
/** What "Run this job now" does in the states that have this button. @type {Partial<Record<Answer.Job['state'], string>>} */
const STARTS = {
  delayed: 'The job no longer waits for its time.',
  retrying: 'The job no longer waits for the time of its next attempt.',
  leased: 'The job returns to the queue, so it can run twice at the same time.',
};
const STILL_RUNS = 'A worker that has the job is not stopped, and may still complete its work.';
const GONE = 'The queue no longer has this job: it was finished or dropped meanwhile.';

/** @param {Context} context @param {string} name @param {Element} problem */
export function queueActs({ insist, command }, name, problem) {
  /** @type {Answer.Queue | undefined} */
  let now;
  /** @param {string | object} action */
  const manage = (action) => command({ manage_queue: { name, action } });
  /** A command cannot name the version of a job, so the job is read just before it, and never from a node that lags. @param {object} listing */
  const current = (listing) => insist({ list_jobs: { queue: name, ...listing } });
  /** @param {string} text @param {Action} open */
  const offer = (text, open) => act(`${text} …`, PERMISSION, open, problem);

  /** What keeps a job of this state from running after a retry. @param {Answer.Job['state']} state */
  const obstacles = (state) => [
    now?.paused && 'The queue is paused, so every job waits until you resume it.',
    now?.options.order !== 'any' && ['dead', 'delayed'].includes(state) && 'The queue is ordered, so a job waits behind all other due jobs of its path.',
    now?.options.order === 'latest' && state === 'leased' && 'If its path has a newer job, the queue deletes this one instead.',
  ].filter(Boolean).join(' ');

  /** @param {Jobs.Verb} verb @param {number} number @param {Answer.Job['state']} state */
  const outcome = (verb, number, state) =>
    (verb === 'Drop' ? `Dropped ${counted(number, `${state} job`)}.` : `Made ${counted(number, `${state} job`)} due. ${obstacles(state)}`.trim());

  /** @param {'Pause' | 'Resume'} verb @param {string} effect */
  const askToSwitch = (verb, effect) => ask({ title: `${verb} ${name}`, content: h('p', effect), verb, async run() {
    const state = verb === 'Pause' ? 'paused' : 'active';
    const found = (await insist({ queues: null })).find((one) => one.name === name);
    if (found?.paused === (verb === 'Pause')) throw new Error(`The queue is already ${state}, because somebody has changed it meanwhile.`);
    await manage(verb.toLowerCase());
    return `The queue is now ${state}, with ${counted(found?.waiting ?? 0, 'waiting job')}.`;
  } });

  /** Calls `take` with each page of dead jobs. @param {(jobs: Answer.Job[]) => unknown} take */
  async function eachDeadPage(take) {
    for (let jobs = await current({ state: 'dead' }); jobs.length; jobs = await current({ state: 'dead', after: jobs.at(-1)?.position })) await take(jobs);
  }

  /** @param {'Retry' | 'Drop'} verb */
  async function askForDead(verb) {
    /** The versions of the previewed jobs that have not been changed yet, by position. @type {Map<string, string>} */
    const left = new Map();
    await eachDeadPage((jobs) => jobs.forEach((job) => left.set(job.position, versionOf(job))));
    const total = left.size;
    if (!total) throw new Error('The queue has no dead jobs.');

    /** @param {Answer.Job[]} jobs */
    async function changePage(jobs) {
      const results = await Promise.allSettled(jobs.filter((job) => left.get(job.position) === versionOf(job)).map(async ({ position }) => {
        if ((await manage({ [ACTIONS[verb]]: position }))?.count) left.delete(position);
      }));
      for (const result of results) if (result.status === 'rejected') throw result.reason;
    }

    const done = () => outcome(verb, total - left.size, 'dead');
    const content = h('p', `${EFFECTS[verb]} Only the jobs that are dead now are affected.`);
    ask({ title: `${verb} ${counted(total, 'dead job')}`, content, verb, typed: total > 1 && String(total), async run() {
      await eachDeadPage(changePage).catch((error) => {
        throw Object.assign(error, left.size < total && { done: done() });
      });
      if (left.size === total) throw new Error('Every job of the preview was retried or dropped meanwhile. Close this dialog, and check the list.');
      return left.size ? `${done()} Left out ${counted(left.size, 'job')} that somebody had retried or dropped meanwhile.` : done();
    } });
  }

  /** @param {Answer.Job} job @param {Jobs.Verb} verb @param {string} effect */
  function askForJob(job, verb, effect) {
    const { position, state } = job;
    const content = h('p', [effect, state === 'leased' && STILL_RUNS, verb !== 'Drop' && obstacles(state)].filter(Boolean).join(' '));
    ask({ title: `${verb} the job ${position}`, content, verb, async run() {
      const [found] = await current({ position });
      if (!found) throw new Error(GONE);
      if (versionOf(found) !== versionOf(job)) {
        throw new Error(`The job has changed meanwhile, and is now ${found.state}. Close this dialog, and check the job.`);
      }
      if ((await manage({ [ACTIONS[verb]]: position }))?.count) return outcome(verb, 1, state);
      if (!(await current({ position })).length) throw new Error(GONE);
      throw new Error('The cluster can change jobs that are not dead only from feature level 9. Finish the upgrade of all nodes.');
    } });
  }

  const pause = offer('Pause', () => askToSwitch('Pause', 'Workers get no more jobs. The queue accepts new jobs until it is full.'));
  const resume = offer('Resume', () => askToSwitch('Resume', `Workers get jobs again. Waiting jobs: ${count(now?.waiting)}.`));
  const ofDeadJobs = h('div', { class: 'bar', hidden: true },
    offer('Retry all dead jobs', () => askForDead('Retry')), offer('Drop all dead jobs', () => askForDead('Drop')));
  return {
    ofQueue: h('div', { class: 'bar' }, pause, resume),
    ofDeadJobs,
    /** @param {Answer.Job} job */
    ofJob(job) {
      const start = STARTS[job.state];
      return h('div', { class: 'bar' },
        job.state === 'dead' && offer('Retry this job', () => askForJob(job, 'Retry', EFFECTS.Retry)),
        start && offer('Run this job now', () => askForJob(job, 'Run', start)),
        offer('Drop this job', () => askForJob(job, 'Drop', EFFECTS.Drop)));
    },
    /** @param {Answer.Queue | undefined} found */
    show(found) {
      now = found;
      [pause.hidden, resume.hidden, ofDeadJobs.hidden] = [!found || found.paused, !found?.paused, !found?.dead];
    },
  };
}
