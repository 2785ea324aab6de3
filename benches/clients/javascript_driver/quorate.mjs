// The rows of Quorate's JavaScript client, which comes from the source tree $TREE.
import { pathOf, say, serve, valueOf } from './conversation.mjs';
import { once, paced, range, repeat, sample, subscriptions, tally } from './timing.mjs';

/** @import { Row } from './conversation.mjs' */
/** @import { Options, Session } from '../../../clients/javascript/quorate.js' */

/** @type {typeof import('../../../clients/javascript/quorate.js')} */
const { connect } = await import(`${process.env.TREE}/clients/javascript/quorate.mjs`);

/** @param {Row} row @param {Options} login */
const open = (row, node = row.node, login = { principal: 'admin', password: row.password }) => connect(row.urls[node], login);

/**
 * Resolves to a function that unsubscribes, when the current values have arrived.
 * @param {Session} session @param {string} selector @param {(value: unknown) => unknown} receive
 * @returns {Promise<() => void>}
 */
const listen = (session, selector, receive) => new Promise((done, fail) => {
  const off = session.on(selector, (_, value) => receive(value), fail, () => done(off));
});

/** @type {Record<string, (row: Row, session: Session) => Promise<unknown>>} */
const rows = {
  write: (row, session) => repeat(row, (n) => session.set(pathOf(row, n), valueOf(row, n))),
  get: (row, session) => repeat(row, (n) => session.fetch(pathOf(row, n))),
  fetch: (row, session) => once(async () => (await session.fetch(`?${row.branch}/`)).length),
  first: (row, session) => once(async () => {
    let count = 0;
    await listen(session, `?${row.branch}/`, () => { count += 1; });
    return count;
  }),
  async receive(row, session) {
    /** @type {ReturnType<typeof tally> | undefined} */
    let events = undefined;
    await listen(session, `?${row.branch}/`, () => events?.add());
    events = tally(row);
    say({ start: true });
    await events.over;
  },
  subscribe: (row, session) => subscriptions(row, (n) => listen(session, `${row.branch}/${n}`, () => {})),
  async request(row, session) {
    const other = await open(row);
    await other.handleRequests('echo', (value) => value);
    await repeat(row, (n) => session.request('echo', valueOf(row, n)));
    await other.close();
  },
  ask: (row, session) => repeat(row, (n) => session.request('echo', valueOf(row, n))),
  async handle(row, session) {
    await session.handleRequests('echo', (value) => value);
    await once(async () => 0);
  },
  async batches(row, session) {
    const [lists, events] = [session.batches(), tally(row)];
    (async () => {
      let current = 0;
      for await (const batch of lists) {
        for (const event of batch) {
          if (event.type !== 'value') continue;
          if (current === row.topics) events.add();
          else if ((current += 1) === row.topics) say({ start: true });
        }
      }
    })().catch(() => {});
    await session.select(`?${row.branch}/`);
    await events.over;
  },
  lookup: (row, session) => repeat(row, (n) => session.get(pathOf(row, n))),
  patch: (row, session) => repeat(row, (n) => session.patch(pathOf(row, 0), [{ op: 'replace', path: '/n', value: n }])),
  will: (row, session) => repeat(row, async (n) => {
    await session.setWill(pathOf(row, 0), { n });
    await session.clearWill();
  }),
  session: (row, session) => repeat(row, () => session.sessionInfo(session.id)),
  transact: (row, session) => repeat(row, (n) => session.transact(
    range(row.steps).map((step) => ({ set: pathOf(row, n + step), value: valueOf(row, n + step * 1000) })))),
  append: (row, session) => repeat(row, (n) => session.append('series/0', valueOf(row, n))),
  async page(row, session) {
    const [{ id }] = (await session.series('series/0', { limit: 1, from: 0, to: 2 ** 40 })).events;
    await repeat(row, (n) => session.series('series/0', { limit: row.each, before: id - ((n * 100) % 9800) }));
  },
  history: (row, session) => repeat(row, async () => {
    if ((await session.history(`${row.branch}/0`, { newestFirst: true, limit: row.each })).length !== row.each) throw new Error('too few');
  }),
  async work(row, session) {
    let count = 0;
    const stop = new AbortController();
    const working = session.work(row.branch, () => { count += 1; }, { concurrency: row.window, signal: stop.signal });
    await sample(row, () => count);
    stop.abort();
    await working;
  },
  lock: (row, session) => repeat(row, async () => { await (await session.lock('lock')).release(); }),
  connect: (row) => repeat(row, async (n) => {
    await (await open(row, row.node, row.users ? { token: row.tokens[n % row.tokens.length] } : undefined)).close();
  }),
  paced: (row, session) => paced(row, (key, value) => session.set(`${row.branch}/${key}`, value, { create: false }), async (receive) => {
    const other = await open(row, row.reader);
    await listen(other, `?${row.branch}/`, receive);
    return () => other.close();
  }),
};

await serve(async (row) => {
  const client = await open(row);
  try {
    await rows[row.kind](row, client);
  } finally {
    await client.close();
  }
});
