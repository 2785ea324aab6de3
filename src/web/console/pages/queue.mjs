// One work queue: its options, its dead jobs, and the dialogs that change them.

import { ask } from '../parts/dialog.mjs';
import { button, bytes, clock, count, facts, fill, h, problemText, span } from '../parts/dom.mjs';
import { depth, stateOf, STATES } from '../parts/jobs.mjs';
import { address } from '../parts/route.mjs';
import { table } from '../parts/table.mjs';
import { line, valueView } from '../parts/value.mjs';

/** One command retries or drops this many dead jobs. */
const COMMAND_JOBS_MAX = 1000;
const ORDERS = { any: 'none', ordered: 'for each path', latest: 'for each path, latest value only' };
const EFFECTS = { retry: 'Workers get new attempts.', drop: 'No worker will process what you drop, and you cannot undo this.' };

/** @param {Answer.Job} job */
const valueLine = (job) => (job.removed ? '(the topic was removed)' : line(job.value));
/** @param {number} number */
const deadJobs = (number) => `${count(number)} dead ${number === 1 ? 'job' : 'jobs'}`;

/**
 * `changed` reads the figures again, and passes them to `show`.
 * @param {Pick<Context, 'read' | 'command'>} context @param {string} name @param {Action} changed
 */
export function queue({ read, command }, name, changed) {
  const [problem, missing, figures, detail] = [problemText(), h('p'), h('div'), h('section', { class: 'detail' })];
  const [title, note, first, next] = [h('h2', name), h('span', { class: 'quiet' }), h('a', { href: address('queues', { name }) }, 'First page'), h('a', 'Next page')];
  /** @type {Answer.Queue | undefined} */
  let now;
  /** @type {Answer.Job[]} */
  let jobs = [];
  /** @type {Params} */
  let wanted = {};
  /** The page of dead jobs can have a megabyte, so it is read again only when this summary changes. */
  let loaded = '';
  /** @type {string | undefined} */
  let drawn;

  /** @type {Table<Answer.Job>} */
  const list = table('Dead jobs', [
    ['Job', 'position', { href: (job) => address('queues', { name, after: wanted.after, job: job.position }) }],
    ['Path', 'path'],
    ['Published', (job) => clock(job.timestamp_ms)],
    ['Attempts', 'attempt', { value: (job) => job.attempt }],
    ['Last error', 'error'],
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
    confirm(`${verb} ${deadJobs(dead)}`, `${EFFECTS[action]} Jobs that die in the meantime may be included.`, verb, async () => {
      // The number of commands is fixed, because retried jobs can die again at once.
      for (let left = dead; left > 0; left -= COMMAND_JOBS_MAX) await manage({ [action]: null });
    }, dead > 1 && String(dead));
  });

  function drawJob() {
    const job = jobs.find((one) => one.position === wanted.job);
    const summary = job && `${job.id} ${job.attempt} ${job.error}`;
    if (summary === drawn) return;
    drawn = summary;
    if (!job) {
      fill(detail);
      return;
    }
    const value = valueView();
    value.show(job.removed ? valueLine(job) : job.value);
    fill(detail, h('h2', `Job ${job.position}`),
      facts([['Path', job.path], ['Publisher', job.principal || '–'], ['Identifier', job.id], ['Last error', job.error],
        ...Object.entries(job.headers).map(([header, text]) => [`Header ${header}`, text]),
        ['Type', job.type === 'binary' ? 'binary, shown in base64' : job.type]]),
      acts('this job', (verb, action) => confirm(`${verb} the job ${job.position}`, EFFECTS[action], verb, () => manage({ [action]: job.position }))),
      h('div', { class: 'scroll long', tabindex: 0, role: 'region', 'aria-label': 'Value of the job' }, value.element));
    detail.scrollIntoView({ block: 'nearest' });
  }

  /** @param {Answer.Queue} of */
  async function loadJobs({ dead, accepted, done, leased }) {
    const { after } = wanted;
    const summary = `${after} ${dead && [dead, accepted, done, leased]}`;
    if (summary === loaded) return;
    loaded = summary;
    const found = dead ? await read({ jobs: { queue: name, after } }).catch((/** @type {Error} */ error) => error) : [];
    if (after !== wanted.after) return;
    if (found instanceof Error) loaded = '';
    jobs = found instanceof Error ? [] : found;
    list.show(jobs, found instanceof Error ? found.message : dead > 0 && 'There are no later dead jobs.');
    const isPart = jobs.length > 0 && jobs.length < dead;
    fill(note, isPart && `This page has ${count(jobs.length)} of ${deadJobs(dead)}.`);
    next.hidden = !isPart;
    next.href = address('queues', { name, after: jobs.at(-1)?.position });
    drawJob();
  }

  list.show([], 'Loading.');
  next.hidden = true;
  const body = h('div', figures, h('div', { class: 'bar' }, pause, forAll), problem, detail, list.element, h('p', note, ' ', first, ' ', next));
  return {
    name,
    element: h('div', title, missing, body),
    /** Selects the page of dead jobs, and one of them. @param {string} [after] @param {string} [job] */
    choose(after, job) {
      wanted = { after, job };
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
