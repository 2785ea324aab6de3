// The conformance driver of the JavaScript client. `tests/conformance/README.md` specifies its calls.

import { readFile } from 'node:fs/promises';
import { createInterface } from 'node:readline';
import { setTimeout as sleep } from 'node:timers/promises';
import { QuorateError, connect } from 'quorate';

/** @import { Condition, Job, Lock, Options, Session, Step, TopicType } from 'quorate' */
/** @typedef {Record<string, any>} Json */

const DEADLINE = 506;
/** @type {Record<string, string>} */
const OPERATORS = {
  '==': 'equal', '!=': 'notEqual', '<': 'less', '<=': 'lessOrEqual', '>': 'greater', '>=': 'greaterOrEqual',
};
/** @type {Record<string, Session>} */
const sessions = {};
/** @type {Record<string, Lock>} */
const locks = {};
/** @type {Record<string, { close(): unknown }>} */
const streams = {};

/** @type {(message: Json) => void} */
const send = (message) =>
  console.log(JSON.stringify(message, (_, value) => (typeof value === 'bigint' ? Number(value) : value)));

/** @type {(value: unknown) => TopicType} */
const typeOf = (value) => {
  if (typeof value === 'number') return Number.isInteger(value) ? 'int64' : 'double';
  return typeof value === 'string' ? 'string' : 'json';
};

/** @type {(call: Json) => Options} */
const optionsOf = ({ principal, password, ...call }) => ({
  ...(call.token_file ? { token: () => readFile(call.token_file, 'utf8') } : { principal, password }),
  properties: call.client_id && { $ClientId: call.client_id },
  renewSession: call.renew,
  timeout: call.timeout_ms,
  reconnectTimeout: call.reconnect_ms,
  silenceTimeout: call.silence_ms,
});

/** @type {(when?: Json) => Condition | undefined} */
const conditionOf = (when) => {
  if (!when) return undefined;
  if (when.of) return { [when.is]: when.of.map(conditionOf) };
  if (when.is === 'unset') return { noValue: true };
  if (when.is === 'version') return { version: when.version };
  if (when.is === 'locked') return { lock: locks[when.lock] };
  const test = when.operator ? { [OPERATORS[when.operator]]: when.value } : { missing: true };
  return when.is === 'field' ? { pointer: when.pointer, ...test } : test;
};

/** @type {(step: Json) => Step} */
const stepOf = ({ action, path, when, value }) => ({
  [action]: path,
  ...(value !== undefined && { value, type: typeOf(value) }),
  ...(when && { condition: conditionOf(when) }),
});

/** @type {(session: Session, selector: string, emit: (event: Json) => void) => Promise<{ close(): void }>} */
const subscribe = (session, selector, emit) =>
  new Promise((resolve, reject) => {
    session.addEventListener('reset', () => emit({ kind: 'reset' }));
    const close = session.on(
      selector,
      (_path, _value, event) => event.reason === 'reset' || emit({ ...event, kind: event.type }),
      reject,
      () => resolve({ close }),
    );
  });

/** @type {(value: unknown) => Json} */
const echo = (value) => {
  if (value === 'reject') throw new Error('as requested');
  return { echo: value };
};

/** @type {(session: Session, call: Json) => Promise<{ close(): unknown } | undefined>} */
const openStream = async (session, { call, path, selector, stream, last }) => {
  const emit = (/** @type {Json} */ event) => send({ stream, event });
  if (call === 'subscribe') return subscribe(session, selector, emit);
  if (call === 'handle') return session.handleRequests(path, echo, { replyType: 'json' });
  if (call === 'follow') {
    return session.watchSeries(path, ({ events }) => emit({ values: events.map(({ value }) => value) }), { last });
  }
  const lock = await session.tryLock(path);
  if (!lock) return undefined;
  locks[stream] = lock;
  session.addEventListener('lockLost', (event) => event.lock === lock && emit({ kind: 'lost' }));
  return { close: () => lock.release() };
};

/** @type {(job: Job, stream: string) => Promise<void>} */
const handleJob = async (job, stream) => {
  send({ stream, event: job });
  if (job.value === 'slow') await sleep(4000);
  if (job.value === 'fail') throw new Error('as requested');
  if (job.value === 'reject') await job.reject('as requested');
};

/** @type {(session: Session, call: Json) => { close(): Promise<void> }} */
const startWorker = (session, { queue, stream }) => {
  const stop = new AbortController();
  session
    .work(queue, (job) => handleJob(job, stream), { concurrency: 2, signal: stop.signal })
    .then(() => send({ stream, event: { kind: 'stopped' } }));
  return { close: async () => stop.abort() };
};

/** @type {(call: Json) => Promise<unknown>} */
const perform = async (call) => {
  if (call.call === 'connect') sessions[call.client] = await connect(call.urls, optionsOf(call));
  const session = sessions[call.client];
  const { path, value } = call;
  const write = { type: typeOf(value), idempotencyKey: call.key };
  const read = { level: call.level, atLeast: call.at_least };
  switch (call.call) {
    case 'connect':
    case 'session':
      await session.info();
      return { id: session.id };
    case 'close':
      return session.close();
    case 'add':
      return session.add(path, { type: call.type, properties: call.properties });
    case 'set': {
      const options = { ...write, create: call.add ?? false, condition: conditionOf(call.when) };
      return (await session.set(path, value, options)).version;
    }
    case 'publish':
      return session.publish(path, value, { ...write, headers: call.headers });
    case 'transact':
      return (await session.transact(call.steps.map(stepOf), { idempotencyKey: call.key })).version;
    case 'remove':
      return session.remove(call.selector);
    case 'append':
      return (await session.append(path, value, write)).sequence;
    case 'edit':
      return (await session.edit(path, call.sequence, value, write)).sequence;
    case 'request':
      return session.request(path, value, { type: write.type });
    case 'get':
      return (await session.fetch(`>${path}`))[0];
    case 'fetch':
      return session.fetch(call.selector, read);
    case 'series': {
      const { events, more } = await session.series(path, { ...read, limit: call.limit, before: call.before });
      return { values: events.map(({ value }) => value), more };
    }
    case 'history': {
      const past = await session.history(path, { ...read, newestFirst: true });
      return { values: past.map(({ value }) => value), purged: past.incomplete ?? false };
    }
    case 'subscribe':
    case 'follow':
    case 'handle':
    case 'lock':
      streams[call.stream] = await openStream(session, call);
      return streams[call.stream] !== undefined;
    case 'take':
      return (await session.takeJobs(call.queue))[0];
    case 'work':
      streams[call.stream] = startWorker(session, call);
      return true;
    case 'stop':
      return streams[call.stream].close();
    default:
      throw new Error(`unknown call: ${call.call}`);
  }
};

for await (const line of createInterface({ input: process.stdin })) {
  try {
    send({ result: (await perform(JSON.parse(line))) ?? null });
  } catch (error) {
    if (!(error instanceof QuorateError)) throw error;
    const kind = error.outcomeUnknown ? 'unknown' : error.code || 'ended';
    send({ error: error.code === DEADLINE ? 'timeout' : kind, step: error.step, text: error.message });
  }
}
process.exit();
