// One work queue: its figures, its options and its jobs.

import { bytes, choice, clock, count, counted, facts, field, fill, h, problemText, say, span } from '../parts/dom.mjs';
import { depth, LOST, stateOf, STATES, versionOf } from '../parts/jobs.mjs';
import { live } from '../parts/live.mjs';
import { address } from '../parts/route.mjs';
import { table } from '../parts/table.mjs';
import { line, valueView } from '../parts/value.mjs';
import { queueActs } from './queue-acts.mjs';

const ORDERS = { any: 'none', ordered: 'for each path', latest: 'for each path, latest value only' };
const REMOVED = '(the topic was removed)';

/** @param {Answer.Queue} found */
function figuresOf(found) {
  const { options } = found;
  const [state, mark] = stateOf(found);
  return [facts([
    ['State', h('span', { class: mark }, state)], ...STATES.map(([heading, member]) => [heading, count(found[member])]),
    ['Oldest job', found.oldest_ms ? span(found.oldest_ms) : '–'], ['Done', count(found.done)], [LOST, count(found.dropped)],
    ['Jobs', `${count(depth(found))} of ${count(options.max_jobs)}`], ['Memory', `${bytes(found.bytes)} of ${bytes(options.max_bytes)}`],
  ]), facts([
    ['Selector', options.selector], ['Workers', [...options.webhook ? ['a webhook'] : [], ...options.workers].join(', ') || 'administrators only'],
    ['Order', ORDERS[options.order]], ['Lease', span(options.lease_ms)], ['Attempts', count(options.attempts)],
    ['Removals', options.removals ? 'are jobs' : 'are ignored'], ['When full', options.drop_oldest ? 'loses the oldest jobs' : 'refuses publishers'],
  ])];
}

/** @param {Answer.Job} job @param {Child} buttons */
function detailOf(job, buttons) {
  const value = valueView();
  if (!job.removed) value.show(job.type, job.value);
  return [
    facts([['Path', job.path], ['Job state', job.state], ['Published', clock(job.timestamp_ms)], ['Publisher', job.principal || '–'],
      ['Attempts begun', job.attempt], ['Worker', job.worker || '–'], ['Identifier', job.id],
      ...Object.entries(job.headers).map(([header, text]) => [`Header ${header}`, text]),
      ['Type', job.type === 'binary' ? 'binary, shown in base64' : job.type]]),
    job.error && facts([['Last error', h('pre', job.error)]]),
    buttons,
    h('div', { class: 'scroll long', tabindex: 0, role: 'region', 'aria-label': 'Value of the job' }, job.removed ? REMOVED : value.element),
  ];
}

/** @param {Context} context @param {string} name */
export function queue(context, name) {
  const [problem, figures, detail] = [problemText(), h('div'), h('section', { class: 'detail' })];
  const [note, first, next] = [h('span', { class: 'quiet' }), h('a', 'First page'), h('a', 'Next page')];
  const acts = queueActs(context, name, problem);
  /** @type {Params} */
  let wanted = {};
  /** @type {string | undefined} */
  let drawnPage;
  /** @type {string | undefined} */
  let drawnJob;
  /** @param {object} listing */
  const listed = (listing) => context.read({ list_jobs: { queue: name, ...listing } });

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
    ['Time left', (job) => span(job.remaining_ms), { value: (job) => job.remaining_ms }],
    ['Last error', (job) => job.error ?? '–'],
    ['Value', (job) => (job.removed ? REMOVED : line(job.type, job.value))],
  ], { key: (job) => job.position, mark: (job) => job.position === wanted.job && 'active', long: true });

  const summary = live([figures, acts.ofQueue], () => context.read('queues'), (all) => {
    const found = all.find((one) => one.name === name);
    fill(figures, found ? figuresOf(found) : h('p', 'There is no queue with this name.'));
    acts.show(found);
    body.hidden = !found;
  });

  // Changing all dead jobs requires the right to list them, so these buttons appear with the list.
  const page = live([acts.ofDeadJobs, list.element, h('p', note, ' ', first, ' ', next)], async () => {
    const { state, after } = wanted;
    const jobs = await listed({ state, after });
    // A page also ends at a number of bytes, so its length does not show whether it is the last one.
    return { jobs, hasMore: jobs.length > 0 && (await listed({ state, after: jobs.at(-1)?.position })).length > 0 };
  }, ({ jobs, hasMore }) => {
    const { state, after } = wanted;
    list.show(jobs, `There are no ${after ? 'later ' : ''}${state} jobs.`);
    say(note, hasMore || after ? `This page has ${counted(jobs.length, `${state} job`)}.` : '');
    [first.hidden, first.href] = [!after, address('queues', { name, state })];
    [next.hidden, next.href] = [!hasMore, address('queues', { name, state, after: jobs.at(-1)?.position })];
    if (drawnPage !== undefined && drawnPage !== `${state} ${after}`) {
      list.element.querySelector('.scroll')?.scrollTo(0, 0);
      list.element.scrollIntoView({ block: 'nearest' });
    }
    drawnPage = `${state} ${after}`;
  });

  const single = live(detail, () => listed({ position: wanted.job }), ([job]) => {
    const version = job ? versionOf(job) : '';
    // Drawing the same job again would fold its value.
    if (version === drawnJob) return;
    fill(detail, h('h2', `Job ${wanted.job}`), job ? detailOf(job, acts.ofJob(job)) : h('p', 'The queue no longer has this job.'));
    if (drawnJob === undefined) detail.scrollIntoView({ block: 'nearest' });
    drawnJob = version;
  });

  const body = h('div', single.element, field('Show the jobs that are', states), page.element);
  return {
    name,
    element: h('div', h('h2', name), summary.element, problem, body),
    /** Selects a state, a page of its jobs, and one job. @param {Params} chosen */
    choose({ state: asked, after, job }) {
      const before = wanted;
      const state = STATES.find(([, member]) => member === asked)?.[1] ?? 'dead';
      wanted = { state, after, job };
      states.value = state;
      if (state === before.state && after === before.after) page.refresh();
      else page.restart();
      single.element.hidden = !job;
      if (job === before.job) return;
      drawnJob = undefined;
      single.restart();
    },
  };
}
