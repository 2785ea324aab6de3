// The rows of NATS's JavaScript client. They convert values to and from JSON, because Quorate's client does that too.
import { createRequire } from 'node:module';
import { bodyOf, say, serve } from './conversation.mjs';
import { once, paced, range, repeat, sample, subscriptions, tally } from './timing.mjs';

/** @import { Row } from './conversation.mjs' */
/** @import { NatsConnection as Link } from '@nats-io/transport-node' */

const load = createRequire(`${process.env.CACHE}/`);
/** @type {typeof import('@nats-io/transport-node')} */
const { connect, createInbox, headers, nkeyAuthenticator } = load('@nats-io/transport-node');
/** @type {typeof import('@nats-io/jetstream')} */
const { jetstream, jetstreamManager } = load('@nats-io/jetstream');
/** @type {typeof import('@nats-io/kv')} */
const { Kvm } = load('@nats-io/kv');

/** @param {Row} row @param {object} login */
const open = (row, node = row.node, login = { user: 'admin', pass: row.password }) => connect({ servers: row.urls[node], noRandomize: true, ...login });
/** @param {Row} row @param {Link} link */
const bucketOf = (row, link) => new Kvm(jetstream(link, { timeout: 30_000 })).open(row.branch, { allow_direct: true });

/** @param {Row} row @param {Link} link */
const first = async (row, link) => {
  const bucket = await bucketOf(row, link);
  await once(async () => {
    let count = 0;
    for await (const entry of await bucket.watch()) {
      entry.json();
      if ((count += 1) === row.topics) break;
    }
    return count;
  });
};

/**
 * Reads with a direct get in batches.
 * @param {Row} row @param {Link} link @param {string} stream
 * @param {(state: import('@nats-io/jetstream').StreamState, n: number) => number} startOf
 */
const readRange = async (row, link, stream, startOf) => {
  const { state } = await (await jetstreamManager(link)).streams.info(stream);
  /** @type {unknown[]} */
  let values;
  /** @type {(value?: unknown) => void} */
  let end;
  const reply = createInbox();
  link.subscribe(reply, { callback: (_, message) => { if (message.data.length) values.push(message.json()); else end(); } });
  await repeat(row, async (n) => {
    values = [];
    link.publish(`$JS.API.DIRECT.GET.${stream}`, JSON.stringify({ seq: startOf(state, n), batch: row.each, next_by_subj: `${stream}.0` }), { reply });
    await new Promise((done) => { end = done; });
    if (values.length !== row.each) throw new Error('too few');
  });
};

/** @type {Record<string, (row: Row, link: Link) => Promise<unknown>>} */
const rows = {
  first,
  async write(row, link) {
    const bucket = await bucketOf(row, link);
    await repeat(row, (n) => bucket.put(`${n % row.topics}`, bodyOf(row, n)));
  },
  async get(row, link) {
    const bucket = await bucketOf(row, link);
    await repeat(row, async (n) => {
      const entry = await bucket.get(`${n % row.topics}`);
      return row.binary ? entry?.value : entry?.json();
    });
  },
  async receive(row, link) {
    const events = tally(row);
    /** @param {{ json(): unknown }} message */
    const take = (message) => {
      if (!row.binary) message.json();
      events.add();
    };
    if (row.plain) {
      link.subscribe(`$KV.${row.branch}.>`, { callback: (_, message) => take(message) });
      await link.flush();
    } else {
      const watcher = await (await bucketOf(row, link)).watch({ include: 'updates' });
      (async () => { for await (const entry of watcher) take(entry); })().catch(() => {});
    }
    say({ start: true });
    await events.over;
  },
  async subscribe(row, link) {
    const bucket = await bucketOf(row, link);
    await subscriptions(row, async (n) => {
      const watcher = await bucket.watch({ key: `${n}` });
      (await watcher[Symbol.asyncIterator]().next()).value.json();
      return () => watcher.stop();
    });
  },
  async request(row, link) {
    const other = await open(row);
    other.subscribe('echo', { callback: (_, request) => { request.respond(row.binary ? request.data : JSON.stringify(request.json())); } });
    await other.flush();
    await repeat(row, async (n) => {
      const reply = await link.request('echo', bodyOf(row, n), { timeout: 10_000 });
      return row.binary || reply.json();
    });
    await other.close();
  },
  transact: (row, link) => repeat(row, async (n) => {
    for (const step of range(row.steps)) {
      const [subject, data, fields] = [`$KV.${row.branch}.${(n + step) % row.topics}`, bodyOf(row, n + step * 1000), headers()];
      fields.set('Nats-Batch-Id', `b${n}`);
      fields.set('Nats-Batch-Sequence', `${step + 1}`);
      if (step + 1 < row.steps) {
        link.publish(subject, data, { headers: fields });
      } else {
        fields.set('Nats-Batch-Commit', '1');
        /** @type {{ count?: number }} */
        const answer = (await link.request(subject, data, { headers: fields, timeout: 10_000 })).json();
        if (answer.count !== row.steps) throw new Error('refused');
      }
    }
  }),
  append(row, link) {
    const stream = jetstream(link);
    return repeat(row, (n) => stream.publish('series.0', bodyOf(row, n)));
  },
  page: (row, link) => readRange(row, link, 'series', (state, n) => state.first_seq + ((n * 100) % 9800)),
  history: (row, link) => readRange(row, link, row.branch, (state) => state.last_seq - row.each + 1),
  async work(row, link) {
    const consumer = await jetstream(link).consumers.get(row.branch, 'worker');
    let count = 0; let isStopped = false;
    const working = (async () => {
      while (!isStopped) {
        for await (const job of await consumer.fetch({ max_messages: row.window, expires: 1000 })) {
          job.json();
          job.ack();
          count += 1;
        }
      }
    })();
    await sample(row, () => count);
    isStopped = true;
    await working;
  },
  async lock(row, link) {
    const bucket = await bucketOf(row, link);
    await repeat(row, async (n) => { await bucket.delete(`lock${n}`, { previousSeq: await bucket.create(`lock${n}`, '1') }); });
  },
  connect: (row) => repeat(row, async () => {
    await (await open(row, row.node, row.users ? { authenticator: nkeyAuthenticator(Buffer.from(row.tokens[0])) } : undefined)).close();
  }),
  async paced(row, link) {
    const bucket = await bucketOf(row, link);
    await paced(row, (key, value) => bucket.put(`${key}`, JSON.stringify(value)), async (receive) => {
      const other = await open(row, row.reader);
      other.subscribe(`live.${row.branch}.>`, { callback: (_, message) => { receive(message.json()); } });
      await other.flush();
      return () => other.close();
    });
  },
};

await serve(async (row) => {
  const client = await open(row);
  try {
    await rows[row.kind](row, client);
  } finally {
    await client.close();
  }
});
