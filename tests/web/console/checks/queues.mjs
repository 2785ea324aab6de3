// The pages Queues, Views and Locks in a browser.

import assert from 'node:assert/strict';
import { test } from 'node:test';

import { startBrowser, startCluster, until } from '../stage.mjs';

const cluster = await startCluster(1);
const logIn = await startBrowser(cluster);
const admin = await cluster.connect();
const { page, dialog, open, button, rows, sees, confirm } = await logIn('queues');
const figure = (text) => page.locator('dl > div').filter({ hasText: new RegExp(`^${text}$`), visible: true }).waitFor();

/** Creates a queue for the branch of the same name. */
async function makeQueue(name, options) {
  await admin.command({ put_queue: { name, options: { selector: `?${name}//`, ...options } } });
  const jobs = (state) => admin.read({ list_jobs: { queue: name, state } });
  async function settle(result, error) {
    const { index } = await admin.command({ take_jobs: { queue: name, max: 250 } });
    const taken = await admin.read({ jobs: { queue: name, lease: index } });
    await admin.command({ take_jobs: { queue: name, settle: taken.map(({ receipt }) => ({ receipt, result, error, delay_ms: 3_600_000 })) } });
  }
  return {
    jobs,
    settle,
    manage: (action) => admin.command({ manage_queue: { name, action } }),
    /** Adds up to 250 dead jobs, and returns the positions of the first page of all dead jobs. */
    async addDead(number, error = 'no') {
      await Promise.all(Array.from({ length: number }, (_, at) => admin.publish(`${name}/job`, { at })));
      await settle('reject', error);
      return (await jobs('dead')).map((job) => job.position);
    },
  };
}

async function preview(name) {
  await button(`${name} …`).click();
  await dialog.waitFor();
}

async function refused(verb, reason) {
  assert.match(await confirm(verb), reason);
  await dialog.getByRole('button', { name: 'Close' }).click();
}

test('a job shows all digits and all members of its value, and the lease is exact', async () => {
  const queue = await makeQueue('exact', { lease_ms: 90_000 });
  const members = Array.from({ length: 250 }, (_, at) => `"m${at}":"v${at}"`);
  await cluster.cli('topics', 'set', 'exact/a', `{"order":9007199254740995,${members}}`, '--add', 'json');
  await queue.settle('reject', 'no');
  await open('queues?name=exact');
  await figure('Lease1 min 30 s');
  await figure('Lost when full0');
  await rows('Jobs').filter({ hasText: '"order":9007199254740995' }).getByRole('link').click();
  const value = page.getByRole('region', { name: 'Value of the job' });
  await value.getByText('9007199254740995').waitFor();
  await value.getByRole('button', { name: /more/ }).click();
  await value.getByText('"v249"').waitFor();
});

test('a job that dies again shows its new error, with the line breaks', async () => {
  const queue = await makeQueue('again');
  const [job] = await queue.addDead(1, 'first reason');
  await open(`queues?name=again&job=${job}`);
  await figure('Last errorfirst reason');
  await queue.manage({ retry: job });
  await queue.settle('reject', 'second reason\n  at line 2');
  await rows('Jobs').filter({ hasText: 'second reason' }).waitFor();
  assert.equal(await page.locator('.detail').getByText('second reason').innerText(), 'second reason\n  at line 2');
});

test('a job that another operator has dropped or retried meanwhile is refused', async () => {
  const queue = await makeQueue('raced');
  const [dropped, retried] = await queue.addDead(2);
  await open(`queues?name=raced&job=${dropped}`);
  await sees(`Job ${dropped}`);
  await preview('Retry this job');
  await queue.manage({ drop: dropped });
  await refused('Retry', /Refused\. The queue no longer has this job/);

  await open(`queues?name=raced&job=${retried}`);
  await sees(`Job ${retried}`);
  await preview('Drop this job');
  await queue.manage({ retry: retried });
  await refused('Drop', /Refused\. The job has changed meanwhile, and is now waiting/);
  assert.equal((await queue.jobs('waiting')).length, 1);
});

test('dropping all dead jobs spares those that die after the preview', async () => {
  const queue = await makeQueue('spared');
  await queue.addDead(1);
  await open('queues?name=spared');
  await figure('Selector\\?spared//');
  await preview('Drop all dead jobs');
  const [, ...later] = await queue.addDead(3);
  assert.equal(await confirm('Drop'), 'Drop 1 dead job: Dropped 1 dead job.');
  assert.deepEqual((await queue.jobs()).map((job) => job.position), later);

  await preview('Drop all dead jobs');
  await queue.manage({ retry: later[0] });
  await queue.settle('reject', 'another reason');
  await queue.manage({ retry: later[1] });
  assert.match(await confirm('Drop', '3'), /Dropped 1 dead job\. Left out 2 jobs/);
  assert.deepEqual((await queue.jobs()).map((job) => job.state), ['dead', 'waiting']);

  await preview('Retry all dead jobs');
  await queue.manage({ drop: later[0] });
  await refused('Retry', /Refused\. Every job of the preview/);
});

test('the next page begins at its top, the last page has no next one, and a retry covers all pages', async () => {
  const queue = await makeQueue('paged');
  await queue.addDead(200);
  await queue.addDead(200);
  await open('queues?name=paged');
  await sees('This page has 256 dead jobs.');
  const [scroller, next] = [page.getByRole('region', { name: 'Jobs', exact: true }), page.getByRole('link', { name: 'Next page' })];
  await until('the list is scrolled', () => scroller.evaluate((element) => { element.scrollTop = 9999; return element.scrollTop > 1000; }));
  await next.click();
  await sees('This page has 144 dead jobs.');
  assert.equal(await scroller.evaluate((element) => element.scrollTop), 0);
  assert.equal(await next.count(), 0);
  await preview('Retry all dead jobs');
  assert.equal(await confirm('Retry', '400'), 'Retry 400 dead jobs: Made 400 dead jobs due.');
  await figure('Waiting400');
});

test('running a job that its path blocks says that it waits', async () => {
  const queue = await makeQueue('ordered', { order: 'ordered' });
  await admin.publish('ordered/a', 'first');
  await queue.settle('retry', 'later');
  await admin.publish('ordered/a', 'second', { headers: { 'quorate-delay': '1h' } });
  const [{ position }] = await queue.jobs('delayed');
  await open(`queues?name=ordered&state=delayed&job=${position}`);
  await preview('Run this job now');
  assert.match(await confirm('Run'), /waits behind all other due jobs of its path/);
  await figure('Job statewaiting');
});

test('pausing a queue says that another operator was first', async () => {
  const queue = await makeQueue('paused');
  await open('queues?name=paused');
  await figure('Selector\\?paused//');
  await preview('Pause');
  await queue.manage('pause');
  await refused('Pause', /is already paused/);
  await preview('Resume');
  assert.match(await confirm('Resume'), /is now active/);
});

test('an operator who may list jobs but not change them sees no buttons', async () => {
  const [job] = await (await makeQueue('watched', { workers: ['OPERATOR'] })).addDead(1);
  await admin.read({ change_security: { id: '1', script: 'add principal "watcher" "a long password" ["OPERATOR"]' } });
  const watcher = await logIn(`queues?name=watched&job=${job}`, { principal: 'watcher', password: 'a long password' });
  await watcher.sees('Job state');
  await watcher.sees('Lost when full');
  await watcher.rows('Jobs').nth(1).waitFor();
  await watcher.page.getByRole('button', { name: /…$/ }).first().waitFor({ state: 'detached' });
  await watcher.close();
});

test('views appear without a reload, fit the page, and link to their topics', async () => {
  await admin.set('flights/AA/1', { delay: 4 });
  await open('views');
  await page.getByRole('heading', { name: 'Topic views' }).waitFor();
  const views = [
    ['map ?flights// to delays/<path(1)> as <value(/delay)>', '?delays//'],
    [`MAP '?flights/.* to x//' TO "a.b/late <path(1)>"`, '?a\\.b/late .*//'],
    ['map flights/AA/1 to one\\ flight', '>one flight'],
    [`map ?flights// to <path(1)>/x process { ${Array.from({ length: 12 }, (_, at) => `set(/member${at}, ${at})`).join('; ')} }`, '?.*//'],
  ];
  for (const [at, [specification]] of views.entries()) await cluster.cli('views', 'put', `view${at}`, specification);
  for (const [at, [, selector]] of views.entries()) {
    const link = await rows('Topic views').filter({ hasText: `view${at}` }).getByRole('link').getAttribute('href');
    assert.equal(link, `#topics?${new URLSearchParams({ select: selector })}`);
  }
  const cut = await page.locator('main :is(.scroll, td)').evaluateAll((all) => all.filter((one) => one.scrollWidth > one.clientWidth).length);
  assert.equal(cut, 0);
});

test('a lock appears without a reload, and links to its session', async () => {
  await open('locks');
  await page.getByRole('heading', { name: 'Held locks' }).waitFor();
  await admin.lock('nightly');
  const { session } = await admin.read('session_info');
  assert.equal(await rows('Held locks').filter({ hasText: 'nightly' }).getByRole('link').getAttribute('href'), `#sessions?id=${session}`);
});
