// Runs the test of `cluster.mjs` against two nodes that are written here. Their connections end again and again: between
// a change and its answer, within initial values, and while a session is resumed.

import { after } from 'node:test';

import { FakeNode } from './fake_node.mjs';

const SECRET = '31'.repeat(32);

/** What both nodes know: the log, the topics, and the sessions. */
const cluster = { entry: 1, events: [], topics: new Map(), sessions: new Map() };

/** Appends events of one command. */
function append(...events) {
  cluster.entry += 1;
  const p = `${cluster.entry}.0`;
  events.forEach((event, at) => {
    cluster.events.push({ p: at ? `${p}.${at}` : p, last: at === events.length - 1, ...event });
  });
  return p;
}

/** Carries out a command; gives its answer. */
function apply(session, n, command) {
  if (command.select) {
    session.selected = n;
    return { n, index: append() };
  }
  if (command.remove_topics) return { n, index: append(), reply: { removed: { count: 0 } } };
  const { path, value, add, specification = add && { type: Object.keys(value)[0] } } = command.add_topic ?? command.set_topic;
  let topic = cluster.topics.get(path);
  if (!topic && !specification) return { n, index: append(), refused: { code: 301, text: 'no such topic' } };
  const events = [];
  if (!topic) {
    topic = { t: `${cluster.entry}`, path, type: specification.type };
    cluster.topics.set(path, topic);
    events.push({ sub: { t: topic.t, path, type: topic.type } });
  }
  if (value) {
    topic.v = Object.values(value)[0];
    events.push({ t: topic.t, v: topic.v });
  }
  topic.version = append(...events);
  return { n, index: topic.version, reply: { topic: { topic: topic.t, created: events.length > 1 } } };
}

/** One connection, which ends after a random number of lines. */
async function serve(link, node) {
  let left = 5 + Math.random() * 150;
  const send = (...lines) => {
    left -= lines.length;
    if (left > 0) link.send(...lines);
    else link.cut();
  };
  const { hello } = await link.lines.next('a hello');
  if (Math.random() < 0.2) return send({ refused: { code: 503, text: 'no quorum', cluster: '1', lineage: '9' } });
  const id = hello.resume?.session ?? `${cluster.sessions.size + 1}`;
  const session = cluster.sessions.get(id) ?? { last: 0, answers: new Map() };
  cluster.sessions.set(id, session);
  session.link?.cut();
  session.link = link;
  let position = hello.resume?.position;
  const now = () => `${cluster.entry}.0`;
  const reset = { reset: { reason: 'asked', position: now() } };
  const verdict = !hello.resume ? 'fresh' : position ? { continuous: { position } } : reset;
  const limits = { in_flight_max: 8, reads_max: 8, beat_ms: 2_000 };
  const facts = { session: id, secret: SECRET, last_request: session.last, lineage: '9', cluster: '1' };
  send({ welcome: { ...facts, node, nodes: [], limits, verdict } });

  let sent;
  const initial = (request) => {
    const items = [...cluster.topics.values()].map(({ version, v, ...item }) => ({ item, version, v }));
    send({ p: now(), initial: { request, bulk: 1 } }, ...items, { bulk_end: { count: items.length } });
  };
  const follow = () => {
    while (sent < cluster.events.length && left > 0) send(cluster.events[sent++]);
  };
  const entryOf = (place) => Number.parseInt(place, 10);
  const next = (place) => cluster.events.findIndex(({ p }) => entryOf(p) > entryOf(place));
  if (hello.resume && (session.selected || !position)) {
    send({ p: position ?? now(), events: { lineage: '9' } });
    if (!position) send({ p: now(), reset: { reason: 'asked', lineage: '9' } });
    position ??= now();
    sent = next(position) < 0 ? cluster.events.length : next(position);
    follow();
    if (hello.resume.initial_missing || verdict.reset) initial(0);
  }
  const timer = setInterval(() => sent !== undefined && follow(), 1);
  link.socket.on('close', () => link.lines.push({}));
  for (;;) {
    const { n, command, goodbye } = await link.lines.next('a command').catch(() => ({}));
    if (link.socket.destroyed) break;
    if (goodbye) link.send({ close: { code: 0, retry_ms: 0, text: '' } });
    if (!n) continue;
    if (n > session.last + 1) throw new Error(`command ${n} follows ${session.last}`);
    const isNew = n > session.last;
    if (isNew) session.answers.set(n, apply(session, n, command));
    session.last = Math.max(session.last, n);
    send(session.answers.get(n));
    if (!isNew || !command.select) continue;
    if (sent === undefined) send({ p: now(), events: { lineage: '9' } });
    sent = cluster.events.length;
    initial(n);
  }
  return clearInterval(timer);
}

const nodes = [await FakeNode.start((link) => serve(link, 'n1')), await FakeNode.start((link) => serve(link, 'n2'))];
after(() => nodes.forEach((node) => node.stop()));
Object.assign(process.env, { QUORATE_URLS: nodes.map((node) => node.url).join(), QUORATE_SECONDS: '3' });
await import('./cluster.mjs');
