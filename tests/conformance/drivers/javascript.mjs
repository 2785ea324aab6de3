// The conformance driver of the JavaScript client. `tests/conformance/README.md` specifies its calls.

import { readFile } from 'node:fs/promises';
import { createInterface } from 'node:readline';
import { setTimeout as sleep } from 'node:timers/promises';
import { QuorateError, Rejection, connect } from 'quorate';

/** @import { Condition, Job, Lock, Options, Session, Step } from 'quorate' */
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
/** @type {Record<string, () => Promise<void>>} */
const paused = {};

/** @type {(key: string, value: unknown) => unknown} */
const printable = (_, value) => {
  if (value instanceof Uint8Array) return { hex: Buffer.from(value).toString('hex') };
  return typeof value === 'bigint' ? Number(value) : value;
};

/** @type {(message: Json) => void} */
const send = (message) => console.log(JSON.stringify(message, printable));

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
const stepOf = ({ action, path, when, value, existing }) => ({
  [action]: path,
  ...(value !== undefined && { value }),
  ...(existing && { create: false }),
  ...(when && { condition: conditionOf(when) }),
});

/** @type {(session: Session, selector: string, emit: (event: Json) => void) => Promise<{ close(): void }>} */
const subscribe = (session, selector, emit) =>
  new Promise((resolve, reject) => {
    session.addEventListener('reset', () => emit({ kind: 'reset' }));
    session.addEventListener('closed', () => emit({ kind: 'ended' }));
    const close = session.on(
      selector,
      (_path, _value, event) => event.reason === 'reset' || emit({ ...event, kind: event.type }),
      reject,
      () => resolve({ close }),
    );
  });

/** @type {(session: Session, call: Json) => Promise<void>} */
const pause = async (session, { path, stream }) => {
  const events = session.events();
  await subscribe(session, `>${path}`, () => {});
  paused[stream] = async () => {
    for await (const event of events) {
      const isWanted = event.type === 'lagged' || (event.type === 'value' && event.path === path);
      if (isWanted) send({ stream, event: { ...event, kind: event.type } });
    }
  };
};

/** @type {(session: Session, stream: string) => Promise<void>} */
const reportBatches = async (session, stream) => {
  for await (const batch of session.batches()) {
    const values = batch.flatMap((event) => (event.type === 'value' ? [event.value] : []));
    if (values.length > 0) send({ stream, event: { values } });
  }
};

/** @type {(session: Session, call: Json) => Promise<number>} */
const control = (session, call) => {
  const target = call.id ?? { filter: call.filter };
  if (call.close) return session.closeSessions(target);
  if (call.subscribe) return session.selectFor(target, call.subscribe);
  if (call.unsubscribe) return session.deselectFor(target, call.unsubscribe);
  const set = call.conflation ? { $Conflation: call.conflation } : call.properties;
  return session.changeSessions(target, { set, addRoles: call.add_roles, removeRoles: call.remove_roles });
};

/** @type {(value: unknown) => Json} */
const echo = (value) => {
  if (value === 'reject') throw new Rejection('as requested');
  return value instanceof Uint8Array ? value : { echo: value };
};

/** @type {(session: Session, call: Json) => Promise<{ close(): unknown } | undefined>} */
const openStream = async (session, { call, path, selector, stream, last }) => {
  const emit = (/** @type {Json} */ event) => send({ stream, event });
  if (call === 'subscribe') return subscribe(session, selector, emit);
  if (call === 'handle') return session.handleRequests(path, echo);
  if (call === 'follow') {
    return session.watchSeries(path, ({ events }) => emit({ values: events.map(({ value }) => value) }), { last });
  }
  const lock = await session.tryLock(path);
  if (!lock) return undefined;
  locks[stream] = lock;
  session.addEventListener('lockLost', (event) => event.lock === lock && emit({ kind: 'lost' }));
  return { close: () => lock.release() };
};

/** @type {(session: Session, job: Job, stream: string) => Promise<void>} */
const handleJob = async (session, job, stream) => {
  send({ stream, event: job });
  if (job.value === 'slow') await sleep(4000).then(() => session.info());
  if (job.value === 'quiet') await sleep(2000);
  if (job.value === 'crash') process.exit(70);
  if (job.value === 'close') await sleep(1).then(() => session.close());
  if (job.value === 'busy') await Promise.allSettled(Array.from({ length: 4000 }, (_, number) => session.publish('busy', number))).then(() => sleep(10000));
  if (job.value === 'fail') throw new Error('as requested');
  if (job.value === 'reject') await job.reject('as requested');
};

/** @type {(session: Session, call: Json) => { close(): Promise<void> }} */
const startWorker = (session, { queue, stream }) => {
  const stop = new AbortController();
  session
    .work(queue, (job) => handleJob(session, job, stream), { concurrency: 2, signal: stop.signal })
    .then(() => send({ stream, event: { kind: 'stopped' } }));
  return { close: async () => stop.abort() };
};

/** @type {(call: Json) => Promise<unknown>} */
const perform = async (call) => {
  if (call.call === 'connect') sessions[call.client] = await connect(call.urls, optionsOf(call));
  const session = sessions[call.client];
  const { path } = call;
  const value = call.value?.hex ? Buffer.from(call.value.hex, 'hex') : call.value;
  const write = { idempotencyKey: call.key };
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
      const guards = { ...(call.existing && { create: false }), ...(call.when && { condition: conditionOf(call.when) }) };
      return (await session.set(path, value, { ...write, ...guards })).version;
    }
    case 'patch':
      return session.patch(path, value);
    case 'will':
      return session.setWill(path, value, { delay: 10_000 });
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
      return session.request(path, value);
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
    case 'pause':
      return pause(session, call);
    case 'resume':
      return void paused[call.stream]();
    case 'batches':
      return void reportBatches(session, call.stream);
    case 'control':
      return control(session, call);
    case 'properties':
      if (call.id) return [await session.sessionInfo(call.id)].flatMap((info) => info?.properties ?? []);
      return (await session.sessions(call.filter)).map(({ properties }) => properties);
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
