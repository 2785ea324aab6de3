// The rows of Quorate's HTTP API, with connections that are kept alive, and the receiver of webhooks.
import { Agent, createServer, request } from 'node:http';
import { bodyOf, pathOf, say, serve, valueOf } from './conversation.mjs';
import { once, range, repeat, sample, sleep, subscriptions, tally } from './timing.mjs';

/** @import { Row } from './conversation.mjs' */

/** @type {Agent} */
let agent;

/**
 * With `users`, each place of the window has another JWT.
 * @param {Row} row @param {string} method @param {string} path @param {string | Buffer} [body]
 * @returns {Promise<import('node:http').IncomingMessage>}
 */
function send(row, method, path, body, place = 0, headers = {}) {
  const authorization = row.users ? `Bearer ${row.tokens[place % row.users]}` : `Basic ${btoa(`admin:${row.password}`)}`;
  const type = row.binary ? 'application/octet-stream' : 'application/json';
  return new Promise((done, fail) => {
    const options = { method, agent, headers: { authorization, 'content-type': type, ...headers } };
    request(`${row.urls[row.node]}/v1/${path}`, options, done).on('error', fail).end(body);
  });
}

/**
 * Resolves to the body, or to false after status 429.
 * @param {Parameters<typeof send>} given
 * @returns {Promise<Buffer | false>}
 */
async function call(...given) {
  const response = await send(...given);
  const parts = await new Promise((done) => {
    /** @type {Buffer[]} */
    const chunks = [];
    response.on('data', (chunk) => chunks.push(chunk)).on('end', () => done(chunks));
  });
  if (response.statusCode === 429) return sleep(0.01).then(() => false);
  if (Number(response.statusCode) >= 300) throw new Error(`${response.statusCode} ${Buffer.concat(parts)}`);
  return Buffer.concat(parts);
}

/**
 * Resolves to a function that closes the stream, when the current values have arrived.
 * @param {Row} row @param {string} selector @param {(value: unknown) => unknown} receive
 * @returns {Promise<() => void>}
 */
async function stream(row, selector, receive) {
  const response = await send(row, 'GET', `events?select=${encodeURIComponent(selector)}`);
  if (response.statusCode !== 200) throw new Error(`status ${response.statusCode}`);
  return new Promise((done, fail) => {
    let rest = ''; let event = '';
    response.setEncoding('utf8').on('error', () => {}).on('data', (text) => {
      const lines = (rest + text).split('\n');
      rest = lines.pop() ?? '';
      for (const line of lines) {
        if (line.startsWith('event: ')) event = line.slice(7);
        else if (!line.startsWith('data: ')) continue;
        else if (event === 'value') receive(JSON.parse(line.slice(6)));
        else if (event === 'initial') done(() => response.destroy());
        else if (event === 'parked') fail(new Error(line));
      }
    });
  });
}

/** @param {Row} row @param {object} [headers] */
const get = (row, headers) => repeat(row, (n, place) => call(row, 'GET', `topics/${pathOf(row, n)}`, undefined, place, headers));

/** @type {Record<string, (row: Row) => Promise<unknown>>} */
const rows = {
  write: (row) => repeat(row, (n, place) => call(row, 'PUT', `topics/${pathOf(row, n)}`, bodyOf(row, n), place)),
  get: (row) => get(row),
  connect: (row) => get(row, { connection: 'close' }),
  patch: (row) => repeat(row, (n) => call(row, 'PATCH', `topics/${pathOf(row, 0)}`, `[{"op":"replace","path":"/n","value":${n}}]`)),
  bulk: (row) => repeat(row, async (n) => {
    const lines = range(row.each).map((at) => JSON.stringify({ path: pathOf(row, at), value: valueOf(row, n + at) }));
    const body = await call(row, 'POST', 'updates', lines.join('\n'));
    if (!body || body.includes('"error"')) throw new Error('a line was refused');
  }),
  fetch: (row) => once(async () => {
    const body = await call(row, 'GET', `topics?select=?${row.branch}/&values=true`, undefined, 0, { accept: 'application/x-ndjson' });
    return body.toString().trimEnd().split('\n').map((line) => JSON.parse(line)).length;
  }),
  transact: (row) => repeat(row, (n) => call(row, 'POST', 'transactions', JSON.stringify(
    { steps: range(row.steps).map((step) => ({ set: pathOf(row, n + step), value: valueOf(row, n + step * 1000) })) }))),
  async work(row) {
    let count = 0; let isStopped = false;
    const working = (async () => {
      /** @type {string[]} */
      let done = [];
      while (!isStopped) {
        const body = await call(row, 'POST', `queues/${row.branch}/take`, JSON.stringify({ max: row.window, wait: '1s', done }));
        if (!body) continue;
        done = JSON.parse(body.toString()).jobs.map((/** @type {{ receipt: string }} */ { receipt }) => receipt);
        count += done.length;
      }
      await call(row, 'POST', `queues/${row.branch}/settle`, JSON.stringify({ done }));
    })();
    await sample(row, () => count);
    isStopped = true;
    await working;
  },
  async first(row) {
    let close = () => {};
    await once(async () => {
      let count = 0;
      close = await stream(row, `?${row.branch}/`, () => { count += 1; });
      return count;
    });
    close();
  },
  async receive(row) {
    /** @type {ReturnType<typeof tally> | undefined} */
    let events = undefined;
    const close = await stream(row, `?${row.branch}/`, () => events?.add());
    events = tally(row);
    say({ start: true });
    await events.over;
    close();
  },
  subscribe: (row) => subscriptions(row, (n) => stream(row, pathOf(row, n), () => {})),
  // The receiver answers after `delay` seconds.
  async webhook(row) {
    let count = 0; let connections = 0;
    const server = createServer((asked, answer) => asked.resume().on('end', async () => {
      if (row.delay) await sleep(row.delay);
      count += 1;
      answer.writeHead(204).end();
    })).on('connection', () => { connections += 1; }).listen(row.port, '127.0.0.1');
    say({ ready: true });
    while (count === 0) await sleep(0.01);
    await sample(row, () => count, () => `${connections} connections`);
    server.close();
    server.closeAllConnections();
  },
};

await serve(async (row) => {
  agent = new Agent({ keepAlive: true });
  try {
    await rows[row.kind](row);
  } finally {
    agent.destroy();
  }
});
