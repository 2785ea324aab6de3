// Programs that use the market and the chat as their pages do, but without a pause, and count what they get back.

import assert from 'node:assert/strict';
import { randomUUID } from 'node:crypto';
import { createRequire } from 'node:module';
import { setTimeout as pause } from 'node:timers/promises';

import { until } from '../market/visitor.mjs';

const { EXAMPLES, CHAT_PORT, MARKET_PORT } = process.env;
// The released package, as the page has installed it.
const { below, connect } = await import(createRequire(`${EXAMPLES}/chat/page/`).resolve('quorate'));

/** The errors after which the pages repeat a call. */
const TEMPORARY = ['Deadline', 'StaleRoles', 'RequestLost', 'RequestTimeout', 'NoHandler'];
/** These bounds end the load of a test that hangs, and keep it within the quotas of the examples. */
const MESSAGES_MAX = 15_000;
const ORDERS_MAX = 900;

async function retry(call) {
  for (let attempt = 1; ; attempt += 1) {
    try {
      return await call();
    } catch (error) {
      if (attempt === 100 || !(error.outcomeUnknown || TEMPORARY.includes(error.name))) throw error;
      await pause(500);
    }
  }
}

async function logIn(port, kind, user) {
  const ask = async (method, path) => (await fetch(`http://127.0.0.1:${port}/${path}`, { method })).json();
  return connect(await ask('GET', 'nodes'), { [kind]: () => ask('POST', `${kind}?user=${user}`), timeout: 60_000 });
}

const subscribe = (session, selector, receive) =>
  new Promise((resolve) => session.on(selector, receive, assert.ifError, resolve));

/** Each user sends one item at a time, and knows which ones have been acknowledged and which ones it has received. */
class Load {
  users = [];
  isOver = false;

  run(interval, limit, send) {
    const work = async (user) => {
      while (!this.isOver && user.acknowledged.length < limit) {
        user.acknowledged.push(await send(user));
        await pause(interval);
      }
    };
    this.work = Promise.all(this.users.map(work));
  }

  async progress() {
    for (const user of this.users) {
      const { length } = user.acknowledged;
      await until(`${user.name} is served`, () => user.received.includes(user.acknowledged[length + 1]));
    }
  }

  async stop() {
    this.isOver = true;
    await this.work;
  }

  close() {
    return Promise.all(this.users.map(({ session }) => session.close()));
  }
}

export class Buyers extends Load {
  async start(names) {
    for (const name of names) {
      const user = { name, session: await logIn(MARKET_PORT, 'token', name), acknowledged: [], received: [] };
      await subscribe(user.session, below(`orders/${name}`), (path) => user.received.push(path.split('/').at(-1)));
      this.users.push(user);
    }
    this.run(500, ORDERS_MAX, async ({ session }) => {
      const order = { id: randomUUID(), metal: 'gold' };
      await retry(() => session.request('buy', order, { timeout: 5_000 }));
      return order.id;
    });
  }

  async finish() {
    await this.stop();
    for (const { name, acknowledged, received } of this.users) {
      await until(`the last order of ${name}`, () => received.includes(acknowledged.at(-1)));
      assert.deepEqual(received, acknowledged, `the orders of ${name}`);
    }
    const [first, second] = this.users;
    await assert.rejects(first.session.fetch(below(`orders/${second.name}`)), { name: 'PermissionDenied' });
    await this.close();
    return `${this.users.flatMap(({ acknowledged }) => acknowledged).length} orders were acknowledged, and each was delivered once`;
  }
}

export class Talkers extends Load {
  overheard = [];
  questions = [];

  async start(room, names, stranger) {
    this.room = room;
    const series = `rooms/${room}/messages`;
    for (const name of names) {
      const user = { name, session: await logIn(CHAT_PORT, 'ticket', name), acknowledged: [], received: [] };
      this.users.push(user);
      await retry(() => this.users[0].session.request('membership', { room, user: name, member: true }));
      const receive = ({ changes }) => user.received.push(...changes.map(({ value }) => value.text));
      user.session.watchSeries(series, receive, { last: 1_000, failed: assert.ifError });
    }
    this.stranger = await logIn(CHAT_PORT, 'ticket', stranger);
    await subscribe(this.stranger, below('rooms'), (path) => this.overheard.push(path));
    this.run(40, MESSAGES_MAX, async ({ name, session, acknowledged: { length } }) => {
      const text = `${length % 100 === 0 ? '@bot ' : ''}${name} ${length}`;
      const idempotencyKey = randomUUID();
      const { sequence } = await retry(() => session.append(series, { text }, { idempotencyKey }));
      if (text.startsWith('@bot')) this.questions.push(sequence);
      return text;
    });
  }

  async finish() {
    await this.stop();
    const count = this.users.flatMap(({ acknowledged }) => acknowledged).length;
    for (const { name, received } of this.users) {
      for (const sender of this.users) {
        await until(`${name} has the last message of ${sender.name}`, () => received.includes(sender.acknowledged.at(-1)));
        const ofSender = received.filter((text) => text.includes(`${sender.name} `));
        assert.deepEqual(ofSender, sender.acknowledged, `the messages of ${sender.name} at ${name}`);
      }
      assert.equal(received.length, count);
    }
    await until('the bot has answered every question', async () => {
      const answers = await this.users[0].session.fetch(below(`rooms/${this.room}/answers`));
      return answers.filter(({ value }) => value?.done).length === this.questions.length;
    });
    assert.deepEqual(this.overheard, [], 'a stranger receives nothing of the room');
    await Promise.all([this.close(), this.stranger.close()]);
    return `${count} messages were acknowledged, and each was delivered once to ${this.users.length} members; the bot answered ${this.questions.length}`;
  }
}
