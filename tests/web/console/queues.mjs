// The page of work queues. `run.mjs` calls it after the login.

import assert from 'node:assert/strict';

import { connect } from '../../../clients/javascript/quorate.mjs';

/** The queue that is left behind with a dead job. */
export const QUEUE = 'billing';
const MARKUP = '<img src=x>';
/** This many dead jobs fill several pages. */
const JOBS = 1010;

/** `helpers` are those of `run.mjs`; `node` is an address, and `credentials` are the administrator's. */
export async function checkQueues(page, { step, open, button, inDialog, checkAccess }, node, credentials) {
  const rows = (name) => page.getByRole('table', { name, exact: true }).getByRole('row');
  const figure = (text) => page.locator('dl > div').filter({ hasText: new RegExp(`^${text}$`) }).waitFor();
  const act = async (name, typed) => {
    await button(`${name} …`).click();
    if (typed) await page.getByLabel('to confirm').fill(String(typed));
    await inDialog(name.split(' ')[0]).click();
    await page.getByRole('dialog').waitFor({ state: 'detached' });
  };
  const admin = await connect(node, credentials);
  const reject = async (most) => {
    for (let left = most; left > 0; left -= 250) {
      const { index } = await admin.command({ take_jobs: { queue: QUEUE, max: Math.min(left, 250) } });
      const jobs = await admin.read({ jobs: { queue: QUEUE, lease: index } });
      await admin.command({ take_jobs: { queue: QUEUE, settle: jobs.map(({ receipt }) => ({ receipt, result: 'reject', error: `no ${MARKUP}` })) } });
    }
  };

  await open('queues');
  await page.getByText('There are no queues.').waitFor();
  await admin.command({ put_queue: { name: QUEUE, options: { selector: '?orders//' } } });
  await admin.set(`orders/${MARKUP}`, { note: MARKUP });
  await admin.set('orders/bulk', { number: 0 });
  await Promise.all(Array.from({ length: JOBS - 2 }, (_, at) => admin.set('orders/bulk', { number: at + 1 })));
  await reject(JOBS);
  await rows('Work queues').filter({ hasText: /active00001,010/ }).getByRole('link').click();
  await rows('Jobs').filter({ hasText: `no ${MARKUP}{"note":"${MARKUP}"}` }).getByRole('link').click();
  await page.locator('.detail .value', { hasText: MARKUP }).waitFor();
  assert.equal(await page.locator('main img').count(), 0);
  await checkAccess('a dead job');
  await act('Retry this job');
  await figure('Waiting1');
  await rows('Jobs').filter({ hasText: '{"number":0}' }).getByRole('link').click();
  await figure('Pathorders/bulk');
  await act('Drop this job');
  await page.getByText('This page has 256 dead jobs.').waitFor();
  await figure('Dead1,008');
  await rows('Jobs').filter({ hasText: '{"number":0}' }).waitFor({ state: 'detached' });
  await page.getByRole('link', { name: 'Next page' }).click();
  await rows('Jobs').filter({ hasText: '{"number":257}' }).waitFor();
  await act('Retry all dead jobs', JOBS - 2);
  await figure('Waiting1,009');
  await reject(2);
  await figure('Dead2');
  await act('Drop all dead jobs', 2);
  await figure('Dead0');
  await act('Pause');
  await figure('Statepaused');
  await act('Resume');
  await figure('Stateactive');
  const inspect = async (state) => {
    await page.getByLabel('Show the jobs that are').selectOption(state);
    await rows('Jobs').locator(`a[href*="state=${state}"]`).click();
    await figure(`Job state${state}`);
  };
  const lease = async (result) => {
    const { index } = await admin.command({ take_jobs: { queue: QUEUE, max: 1 } });
    const [{ receipt }] = await admin.read({ jobs: { queue: QUEUE, lease: index } });
    await admin.command({ take_jobs: { queue: QUEUE, settle: [{ receipt, result, delay_ms: 3600000 }] } });
  };
  await lease('extend');
  await inspect('leased');
  await button('Drop this job …').click();
  await page.getByRole('dialog').getByText('A worker that has the job is not stopped').waitFor();
  await inDialog('Drop').click();
  await figure('Leased0');
  await lease('retry');
  await figure('Retrying1');
  await inspect('retrying');
  await act('Run this job now');
  await figure('Retrying0');
  await figure('Waiting1,006');
  await reject(1);
  await admin.close();
  await open('overview');
  await rows('Open alerts').filter({ hasText: `dead jobs in the queue ${QUEUE}` }).waitFor();
  step('jobs are shown as text, retried and dropped, and a queue is paused');
}
