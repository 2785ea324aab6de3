// Runs the conversations of `tests/fixtures/protocol/conversations/`, which `docs/reference/protocol.md` describes in
// §11, with the JavaScript client on one side. Those that need several streams, or a start in the past, are left out: a
// WebSocket has one stream, with initial values in their place.

import assert from 'node:assert/strict';
import { readFileSync, readdirSync } from 'node:fs';
import { describe, test } from 'node:test';

import { connect } from '../../clients/javascript/quorate.mjs';
import { FakeNode } from './fake_node.mjs';

const FOLDER = new URL('../fixtures/protocol/conversations/', import.meta.url);
const LEFT_OUT = new Set([
  'bulk-before-its-announcement',
  'initial-values-complete-in-order',
  'started-in-the-past',
  'value-before-its-topic',
]);
const REASONS = ['asked', 'purged', 'other_lineage', 'snapshot_installed', 'not_indexed', 'selections_changed'];
/** As a node of a later version names others. */
const reasonOf = (number) => REASONS[number] ?? 'later';
const secretOf = (name) => name.charCodeAt(name.length - 1).toString(16).repeat(32);

/** `7` is `7.0`. */
const positionOf = (text) => (text.includes('.') ? text : `${text}.0`);
/** `key=value` and plain words. */
const facts = (words) => {
  const pairs = words.map((word) => word.split('='));
  return Object.fromEntries(pairs.map(([key, value = true]) => [key, value]));
};

class Conversation {
  nodes = {};
  links = {};
  answers = [];

  async start() {
    for (const name of ['n1', 'n2']) this.nodes[name] = await FakeNode.start();
    this.addresses = Object.entries(this.nodes).map(([name, node]) => ({ name, address: node.url }));
  }

  async step(line) {
    const [who, ...words] = line.split(' ');
    if (who === 'program') return this.program(...words);
    const [direction, verb, ...rest] = words;
    return direction === '<' ? this.expect(who, verb, rest) : this.send(who, verb, rest);
  }

  async program(verb, ...words) {
    if (verb === 'connects') {
      this.isQuick = words.includes('quickly');
      const heartbeat = this.isQuick ? 1_000 : undefined;
      this.connecting = connect(this.nodes.n1.url, { principal: 'a', password: 'b', heartbeat, renewSession: false });
      this.connecting.catch(() => {});
      return;
    }
    const session = await this.connecting;
    if (verb === 'subscribes') {
      this.events = session.events();
      session.select(words[0]).catch(() => {});
    } else if (verb === 'updates') {
      const answer = session.command({ set_topic: { path: 'a', value: { json: 1 } } });
      answer.catch(() => {});
      this.answers.push(answer);
    } else if (verb === 'has') {
      for (const answer of this.answers.splice(0, Number(words[0]))) assert.ok((await answer).index);
    } else if (verb === 'receives') {
      for (const expected of words) assert.equal(await this.received(), expected);
    } else if (verb === 'ends') {
      const { error } = await this.ended(session);
      assert.equal(error.name === 'AnswersLost' ? 'lost' : String(error.code), words[0]);
    }
  }

  async ended(session) {
    for await (const event of session.events()) if (event.type === 'closed') return event;
    return this.closed;
  }

  async received() {
    for (;;) {
      const { value: event } = await this.events.next();
      const text = shown(event);
      if (text) return text;
    }
  }

  async expect(who, verb, words) {
    const expected = facts(words);
    if (verb === 'connects' || (verb === 'hello' && !this.links[who]?.isNew)) {
      this.links[who] = await this.nodes[who].connections.next(`${who} < ${verb}`);
    }
    const link = this.links[who];
    link.isSilent = this.isQuick;
    link.isNew = verb === 'connects';
    if (link.isNew) {
      assert.equal(link.lines.length, 0);
      return;
    }
    if (verb === 'leaves') {
      await link.ended.next(`${who} < leaves`);
      return;
    }
    const line = await link.lines.next(`${who} < ${verb} ${words.join(' ')}`);
    if (verb === 'hello') return checkHello(line.hello, expected);
    assert.equal(line.n, Number(words[0]));
    if (verb === 'select') assert.equal(line.command.select.selector, words[1]);
    if (verb === 'update') assert.ok(line.command.set_topic);
  }

  send(who, verb, words) {
    const link = this.links[who];
    const [first, ...rest] = words;
    const p = first && /^\d/.test(first) ? positionOf(first) : undefined;
    const last = !words.includes('more') || undefined;
    const named = facts(words);
    const lines = {
      welcome: () => this.welcome(who, words, named),
      refused: () => {
        const lineage = named.lineage ?? '9';
        const origin = lineage === 'none' ? {} : { cluster: '1', lineage };
        return { refused: { code: Number(first), text: 'no', ...origin } };
      },
      acknowledged: () => {
        const [from, to] = first.split('..').map(Number);
        return { ok: [from, to - from + 1, `${from}.0`] };
      },
      throttled: () => ({ throttled: { first: Number(first), code: 502, retry_ms: 5 } }),
      close: () => ({ close: { code: Number(first), retry_ms: 5, text: 'bye' } }),
      events: () => ({ p, events: { lineage: '9' } }),
      subscribed: () => ({ p, last, sub: { t: rest[0], path: rest[1], type: 'json' } }),
      value: () => ({ p, last, t: rest[0], v: rest[1] }),
      unsubscribed: () => ({ p, last, unsub: { t: rest[0], reason: 'requested' } }),
      reset: () => ({ p, reset: { reason: reasonOf(rest[0]), lineage: '9' } }),
      progress: () => ({ p, progress: true }),
      initial: () => ({ p, initial: { request: Number(rest[0]), bulk: Number(rest[1]) } }),
      lagged: () => ({ p, last, lagged: { skipped: Number(rest[0]) } }),
      item: () => ({
        item: { t: rest[0], path: rest[1], type: 'json' },
        version: positionOf(rest[3]),
        v: rest[2] === '-' ? undefined : rest[2],
      }),
      end: () => ({ bulk_end: { count: 1 } }),
    };
    if (verb === 'cut') link.cut();
    // The announcement is enough on a single stream.
    else if (verb !== 'bulk') link.send(lines[verb]());
  }

  welcome(who, [verdict, ...words], { last = 0 }) {
    const verdicts = {
      fresh: () => 'fresh',
      continuous: () => ({ continuous: { position: positionOf(words[0]) } }),
      reset: () => ({ reset: { reason: reasonOf(words[0]), position: positionOf(words[1]) } }),
    };
    const limits = { in_flight_max: 1024, reads_max: 64, reconnect_timeout_ms: 60_000, beat_ms: 1_000 };
    const session = { session: '0000000000000007', epoch: 1, secret: secretOf(who), last_request: Number(last) };
    const place = { lineage: '9', cluster: '1', node: who, nodes: this.addresses, limits };
    return { welcome: { ...session, ...place, verdict: verdicts[verdict]() } };
  }

  async stop() {
    const session = await this.connecting?.catch(() => {});
    for (const node of Object.values(this.nodes)) node.stop();
    await session?.close();
  }
}

function checkHello({ resume, credentials }, expected) {
  if (!expected.secret) {
    assert.deepEqual([resume, credentials], [undefined, { password: { principal: 'a', password: 'b' } }]);
    return;
  }
  assert.equal(resume.secret, secretOf(expected.secret));
  const { position = resume.position } = expected;
  assert.equal(resume.position, position === 'none' ? undefined : position && positionOf(position));
  assert.equal(Boolean(resume.initial_missing), Boolean(expected.missing));
  if (expected.seen) assert.ok(Number.parseInt(resume.seen, 10) >= Number(expected.seen), `seen ${resume.seen}`);
}

/** An event as the conversations write it; nothing if they do not name it. */
function shown({ type, path, value, version, initial }) {
  const entry = version?.split('.')[0];
  if (type === 'subscribed') return `+${path}`;
  if (type === 'unsubscribed') return `-${path}`;
  if (type === 'value') return `${path}${initial ? ':' : '='}${value}@${entry}`;
  return { initial: 'current', reset: 'reset', lagged: 'lagged' }[type];
}

async function run(file) {
  const conversation = new Conversation();
  await conversation.start();
  try {
    for (const line of readFileSync(new URL(file, FOLDER), 'utf8').split('\n')) {
      if (!line || line.startsWith('#')) continue;
      await conversation.step(line).catch((error) => {
        error.message = `${line}: ${error.message}`;
        throw error;
      });
    }
  } finally {
    await conversation.stop();
  }
}

describe('conversations', { concurrency: true }, () => {
  for (const file of readdirSync(FOLDER)) {
    const name = file.replace('.txt', '');
    test(name.replaceAll('-', ' '), { skip: LEFT_OUT.has(name), timeout: 30_000 }, () => run(file));
  }
});
