// Sessions on the node that `run` has started.

import assert from 'node:assert/strict';
import { execFileSync } from 'node:child_process';
import { setTimeout as pause } from 'node:timers/promises';

import { connect } from '../../../clients/javascript/quorate.mjs';

const { QUORATE_URLS, QUORATE_PASSWORD, QUORATE_PROGRAM } = process.env;
export const [url] = QUORATE_URLS.split(',');
export const ADMIN = { principal: 'admin', password: QUORATE_PASSWORD };

/** A session that ends with the test. */
export async function open(test, options = ADMIN) {
  const session = await connect(url, options);
  test.after(() => session.close());
  return session;
}

export const applyRules = (input) => execFileSync(QUORATE_PROGRAM, ['security', 'apply', '-'], { input, stdio: 'pipe' });

export async function until(holds) {
  const end = performance.now() + 30_000;
  while (!(await holds())) {
    assert.ok(performance.now() < end, `${holds}`);
    await pause(10);
  }
}
