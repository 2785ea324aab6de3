// Sessions on the node that `run` has started.

import assert from 'node:assert/strict';
import { execFileSync } from 'node:child_process';
import { readFileSync } from 'node:fs';
import { setTimeout as pause } from 'node:timers/promises';

import { connect } from '../../../clients/javascript/quorate.mjs';
import { nodeWebSocket } from '../../../clients/javascript/src/connection/node_socket.mjs';
import { Relay } from './relay.mjs';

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

/** Options for a session that reaches the node only through `relay`. `expire` keeps it away until its session has ended. */
export async function behindRelay(test) {
  const relay = await Relay.start(Number(new URL(url).port));
  test.after(() => relay.stop());
  const admin = await open(test);
  const DirectSocket = await nodeWebSocket();
  const WebSocket = class extends DirectSocket {
    constructor(_, protocols) {
      super(`${relay.url.replace('http', 'ws')}/v1/ws`, protocols);
    }
  };
  const expire = async ({ id }) => {
    relay.cut();
    relay.isFrozen = true;
    await until(async () => (await admin.sessions()).every((session) => session.id !== id));
  };
  return { relay, admin, expire, options: { ...ADMIN, WebSocket, reconnectTimeout: 500 } };
}

/** Runs the JavaScript blocks of a page in docs/clients, or of one of its sections, with these variables. */
export function runExamples(page, heading, variables) {
  const text = readFileSync(new URL(`../../../docs/clients/${page}`, import.meta.url), 'utf8');
  const section = heading ? text.split(/^#+ /m).find((part) => part.startsWith(`${heading}\n`)) : text;
  const code = [...section.matchAll(/```js\n(.*?)```/gs)].map(([, block]) => block.replace(/^import .*$/gm, '')).join('');
  return new (async () => {}).constructor(...Object.keys(variables), code)(...Object.values(variables));
}
