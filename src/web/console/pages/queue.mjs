// One work queue: its options, its jobs, and the dialogs that change them.

import { ask } from '../parts/dialog.mjs';
import { button, bytes, choice, clock, count, facts, field, fill, h, problemText, span } from '../parts/dom.mjs';
import { depth, stateOf, STATES } from '../parts/jobs.mjs';
import { address } from '../parts/route.mjs';
import { table } from '../parts/table.mjs';
import { line, valueView } from '../parts/value.mjs';

/** One command retries or drops this many dead jobs. */
const COMMAND_JOBS_MAX = 1000;
const ORDERS = { any: 'none', ordered: 'for each path', latest: 'for each path, latest value only' };
const EFFECTS = { retry: 'Workers get new attempts.', drop: 'No worker will process what you drop, and you cannot undo this.' };
/** What "Run this job now" does in the states that have this button. @type {Partial<Record<Answer.Job['state'], string>>} */
const STARTS = {
  delayed: 'The job no longer waits for its time.',
  retrying: 'The job no longer waits for the time of its next attempt.',
  leased: 'The job returns to the queue, so it can run twice at the same time.',
};
const STILL_RUNS = 'A worker that has the job is not stopped, and may still complete its work.';

/** @param {Answer.Job} job */
const valueLine = (job) => (job.removed ? '(the topic was removed)' : line(job.value));
/** @param {number} number @param {string} state */
const jobsIn = (number, state) => `${count(number)} ${state} ${number === 1 ? 'job' : 'jobs'}`;
/** @param {Answer.Job} job */
const timeLeft = (job) => (job.remaining_ms === undefined ? '–' : span(job.remaining_ms));

/**
 * `changed` reads the figures again, and passes them to `show`.
 * @param {Pick<Context, 'read' | 'command'>} context @param {string} name @param {Action} changed
 */
export function queue({ read, command }, name, changed) {
  const [problem, missing, figures, detail] = [problemText(), h('p'), h('div'), h('section', { class: 'detail' })];
  const [title, note, first, next] = [h('h2', name), h('span', { class: 'quiet' }), h('a', 'First page'), h('a', 'Next page')];
  /** @type {Answer.Queue | undefined} */
  let now;
  /** @type {Answer.Job[]} */
  let jobs = [];
  /** @type {Params} */
  let wanted = {};
  /** A page of jobs can have a megabyte, so one without running times is read again only when this summary changes. */
  let loaded = '';
  /** @type {string | undefined} */
  let drawn;

  const states = choice(STATES.map(([heading, member]) => [member, heading]), {
    onchange: () => { location.hash = address('queues', { name, state: states.value }); },
  });

  /** @type {Table<Answer.Job>} */
  const list = table('Jobs', [
    ['Job', 'position', { href: (job) => address('queues', { name, ...wanted, job: job.position }) }],
    ['Path', 'path'],
    ['Published', (job) => clock(job.timestamp_ms)],
    ['Attempts', 'attempt', { value: (job) => job.attempt }],
    ['Worker', (job) => job.worker || '–'],
    ['Time left', timeLeft, { value: (job) => job.remaining_ms ?? -1 }],
    ['Last error', (job) => job.error ?? '–'],
    ['Value', valueLine],
  ], { key: (job) => job.position, mark: (job) => job.position === wanted.job && 'active', long: true });

  /** @param {string | object} action */
  const manage = (action) => command({ manage_queue: { name, action } });

  /** @param {string} heading @param {string} text @param {string} verb @param {Action} run @param {string | false} [typed] */
  const confirm = (heading, text, verb, run, typed) => ask(heading, h('p', text), verb, async () => {
    await run();
    loaded = '';
    await changed();
  }, typed);

  const pause = button('Pause …', () => (now?.paused
    ? confirm(`Resume ${name}`, `Workers get jobs again. Waiting jobs: ${count(now.waiting)}.`, 'Resume', () => manage('resume'))
    : confirm(`Pause ${name}`, 'Workers get no more jobs. The queue accepts new jobs until it is full.', 'Pause', () => manage('pause'))), problem);

  /** Buttons that retry and drop. @param {string} what @param {(verb: string, action: 'retry' | 'drop') => void} act */
  const acts = (what, act) => h('div', { class: 'bar' },
    button(`Retry ${what} …`, () => act('Retry', 'retry'), problem), button(`Drop ${what} …`, () => act('Drop', 'drop'), problem, 'danger'));

  const forAll = acts('all dead jobs', (verb, action) => {
    const dead = now?.dead ?? 0;
    confirm(`${verb} ${jobsIn(dead, 'dead')}`, `${EFFECTS[action]} Jobs that die in the meantime may be included.`, verb, async () => {
      // The number of commands is fixed, because retried jobs can die again at once.
      for (let left = dead; left > 0; left -= COMMAND_JOBS_MAX) await manage({ [action]: null });
    }, dead > 1 && String(dead));
  });

  /** @param {Answer.Job} job @param {'retry' | 'drop'} action */
  async function changeJob({ position }, action) {
    if ((await manage({ [action]: position }))?.count) return;
    const remains = (await read({ list_jobs: { queue: name, position } })).length > 0;
    throw new Error(remains
      ? 'The cluster can change jobs that are not dead only from feature level 9. Finish the upgrade of all nodes.'
      : 'The job is already finished or deleted.');
  }

  /** @param {Answer.Job} job */
  function jobButtons(job) {
    /** @type {(verb: string, action: 'retry' | 'drop', text?: string) => void} */
    const act = (verb, action, text = EFFECTS[action]) =>
      confirm(`${verb} the job ${job.position}`, job.state === 'dead' ? text : `${text} ${STILL_RUNS}`, verb, () => changeJob(job, action));
    if (job.state === 'dead') return acts('this job', act);
    const start = STARTS[job.state];
    return h('div', { class: 'bar' },
      start && button('Run this job now …', () => act('Run', 'retry', start), problem),
      button('Drop this job …', () => act('Drop', 'drop'), problem, 'danger'));
  }

  function drawJob() {
    const job = jobs.find((one) => one.position === wanted.job);
    const summary = job && `${job.id} ${job.state} ${job.attempt} ${job.error}`;
    if (summary === drawn) return;
    drawn = summary;
    if (!job) {
      fill(detail);
      return;
    }
    const value = valueView();
    value.show(job.removed ? valueLine(job) : job.value);
    fill(detail, h('h2', `Job ${job.position}`),
      facts([['Path', job.path], ['Job state', job.state], ['Publisher', job.principal || '–'], ['Identifier', job.id], ['Last error', job.error],
        ...Object.entries(job.headers).map(([header, text]) => [`Header ${header}`, text]),
        ['Type', job.type === 'binary' ? 'binary, shown in base64' : job.type]]),
      jobButtons(job),
      h('div', { class: 'scroll long', tabindex: 0, role: 'region', 'aria-label': 'Value of the job' }, value.element));
    detail.scrollIntoView({ block: 'nearest' });
  }

  /** @param {Answer.Queue} of */
  async function loadJobs(of) {
    const { state = 'dead', after } = wanted;
    const total = of[/** @type {Answer.QueueCount} */ (state)];
    const summary = `${state} ${after} ${total && [total, of.accepted, of.done, of.leased]}`;
    if (summary === loaded && !(state in STARTS)) return;
    loaded = summary;
    const found = total ? await read({ list_jobs: { queue: name, state, after } }).catch((/** @type {Error} */ error) => error) : [];
    if (state !== wanted.state || after !== wanted.after) return;
    if (found instanceof Error) loaded = '';
    jobs = found instanceof Error ? [] : found;
    list.show(jobs, found instanceof Error ? found.message : `There are no ${total ? 'later ' : ''}${state} jobs.`);
    const isPart = jobs.length > 0 && jobs.length < total;
    fill(note, isPart && `This page has ${count(jobs.length)} of ${jobsIn(total, state)}.`);
    next.hidden = !isPart;
    next.href = address('queues', { name, state, after: jobs.at(-1)?.position });
    drawJob();
  }

  list.show([], 'Loading.');
  next.hidden = true;
  const body = h('div', figures, h('div', { class: 'bar' }, pause, forAll), problem, detail, field('Show the jobs that are', states), list.element, h('p', note, ' ', first, ' ', next));
  return {
    name,
    element: h('div', title, missing, body),
    /** Selects a state, a page of its jobs, and one of them. @param {string} [asked] @param {string} [after] @param {string} [job] */
    choose(asked, after, job) {
      const state = STATES.find(([, member]) => member === asked)?.[1] ?? 'dead';
      wanted = { state, after, job };
      states.value = state;
      first.href = address('queues', { name, state });
      first.hidden = !after;
      if (jobs.length) list.show(jobs);
      drawJob();
    },
    /** `instead` is shown if there are no figures. @param {Answer.Queue | undefined} found @param {string} instead */
    show(found, instead) {
      now = found;
      body.hidden = !found;
      fill(missing, !found && instead);
      if (!found) return;
      const { options } = found;
      const [state, mark] = stateOf(found);
      fill(figures, facts([
        ['State', h('span', { class: mark }, state)], ...STATES.map(([heading, member]) => [heading, count(found[member])]),
        ['Oldest job', found.oldest_ms ? span(found.oldest_ms) : '–'], ['Done', count(found.done)], ['Dropped', count(found.dropped)],
        ['Jobs', `${count(depth(found))} of ${count(options.max_jobs)}`], ['Memory', `${bytes(found.bytes)} of ${bytes(options.max_bytes)}`],
      ]), facts([
        ['Selector', options.selector], ['Workers', [...options.webhook ? ['a webhook'] : [], ...options.workers].join(', ') || 'administrators only'],
        ['Order', ORDERS[options.order]], ['Lease', span(options.lease_ms)], ['Attempts', count(options.attempts)],
        ['Removals', options.removals ? 'are jobs' : 'are ignored'], ['When full', options.drop_oldest ? 'drops the oldest jobs' : 'refuses publishers'],
      ]));
      fill(pause, found.paused ? 'Resume …' : 'Pause …');
      forAll.hidden = !found.dead;
      loadJobs(found);
    },
  };
}
