// One session: why its client may receive no messages, its traffic, its subscriptions and its properties.

import { act } from '../parts/changes.mjs';
import { bar, clock, count, counted, facts, field, fill, h, problemText, span } from '../parts/dom.mjs';
import { sentence } from '../parts/errors.mjs';
import { findings, reasonOf, topicFindings } from '../parts/findings.mjs';
import { sessionOf } from '../parts/lags.mjs';
import { live } from '../parts/live.mjs';
import { change } from '../parts/route.mjs';
import { table } from '../parts/table.mjs';
import { disconnections } from './disconnections.mjs';

const TIMES = ['$StartTime', '$ExpiryTime'];
const ACCESS = { all: ['yes', 'good'], some: ['depends on the topic', 'warning'], none: ['no', 'bad'] };

/** @param {Answer.Session} info */
const isMqtt = (info) => info.properties.$Protocol === 'MQTT';

/** A path has no empty segments, so a level of only percent signs, or of none, gets one more. @param {string} name */
const pathOfName = (name) => name.split('/').map((level) => level.replace(/^%*$/, '$&%')).join('/');

/**
 * Merges the reports of the members. Counters begin again with each connection, so `before` counts only for the same one.
 * @param {Answer.Texts} answer @param {Answer.Connection} [before] @returns {Activity}
 */
function activityOf({ nodes }, before) {
  const reports = nodes.filter(({ text }) => text).map(({ node, text }) => ({ node, ...JSON.parse(text) }));
  const [connection] = reports.flatMap((one) => one.connection ?? []).sort((one, other) => other.epoch - one.epoch);
  const ends = reports.flatMap(({ node, disconnection }) => (disconnection ? { ...disconnection, node } : []));
  return {
    connection,
    previous: before?.epoch === connection?.epoch ? before : undefined,
    disconnection: ends.sort((one, other) => other.at_ms - one.at_ms)[0],
    silent: nodes.filter(({ text }) => !text).map(({ node }) => node),
  };
}

/** @param {string} name @param {Child} figure @param {Child} remark */
const tile = (name, figure, remark) => [name, [h('b', figure), h('small', remark)]];

/** @param {string} name @param {Activity} activity @param {Answer.Counter} counter @param {string} noun */
function rateTile(name, activity, counter, noun) {
  const { connection: now, previous } = activity;
  const rate = now && previous && 1000 * (now[counter] - previous[counter]) / (now.uptime_ms - previous.uptime_ms);
  const total = now && `${counted(now[counter], noun)} on this connection${counter === 'events' ? ', without initial values' : ''}`;
  return tile(name, rate === undefined ? '–' : `${count(rate)}/s`, total);
}

/** @param {Inspected} inspected @param {boolean} isOld */
function tiles({ listed: { info, connected }, explained: { queue, expires_at_ms: expires }, activity }, isOld) {
  const waiting = activity.connection?.waiting_events;
  let state = connected ? tile('State', 'Connected', `to ${info.node}`) : tile('State', 'Disconnected', expires && `expires ${clock(expires)}`);
  if (isOld || (connected && !activity.connection)) state = tile('State', 'Unknown', `last seen on ${info.node}`);
  const traffic = isMqtt(info) ? [
    tile('Queued messages', `${count(queue?.messages)}${queue?.is_cut ? '+' : ''}`, queue && `the limit is ${count(queue.messages_max)}`),
    tile('In flight', count(activity.connection?.in_flight), 'sent, not acknowledged'),
    rateTile('To the client', activity, 'messages_sent', 'message'),
    rateTile('From the client', activity, 'messages_received', 'message'),
  ] : [
    tile('Queued events', waiting === null ? 'Behind' : count(waiting), (waiting === null || !connected) && 'its events wait in the log'),
    rateTile('To the client', activity, 'events', 'event'),
    rateTile('From the client', activity, 'commands', 'command'),
  ];
  return Object.assign(facts([state, ...traffic]), { className: 'tiles' });
}

/** @param {Answer.Listed} one @param {Activity} activity */
function lastDisconnection({ info, connected }, { disconnection: last, silent }) {
  const known = last ? `Last recorded disconnection: ${clock(last.at_ms)} from ${last.node} (${reasonOf(last)}).` : 'No disconnection is recorded.';
  const repeated = last && last.count > 1 ? ` ${last.node} has counted ${count(last.count)} for this client.` : '';
  const isLost = !connected && (last?.session !== info.session || last.epoch !== info.epoch);
  return [known, repeated, isLost && ` The reason for the present absence is unknown; ${info.node} may have stopped.`,
    silent.length > 0 && ` No report from ${silent.join(', ')}.`];
}

/** @param {Answer.Listed} one */
function properties({ info, reconnect_timeout_ms: timeout }) {
  const own = Object.entries(info.properties).map(([key, value]) => [key, TIMES.includes(key) ? clock(Number(value)) : value]);
  return facts([['Session', info.session], ['Principal', info.principal || '(anonymous)'], ['Roles', info.roles.join(', ') || 'none'], ['Node', info.node],
    ['Reconnect timeout', `${count(timeout / 1000)} s${timeout >= 3600000 ? ` (${span(timeout)})` : ''}`], ...own]);
}

/** @param {Answer.Subscription} one */
function topicCount({ topics }) {
  if (!topics) return undefined;
  const withheld = topics.matching - (topics.readable ?? topics.matching);
  return `${count(topics.matching)}${topics.is_cut ? '+' : ''}${withheld ? ` (${count(withheld)} withheld)` : ''}`;
}

/** @returns {Table<Answer.Subscription>} */
const subscriptionTable = () => table('Subscriptions', /** @type {Table.Column<Answer.Subscription>[]} */ ([
  ['Filter or selector', (one) => `${one.selects ? '' : 'not '}${one.filter}`, { mark: () => 'value wrap', title: (one) => one.scope && `Scope: ${one.scope}` }],
  ['QoS', (one) => (one.no_local ? `${one.qos}, No Local` : one.qos)],
  ['Stored topics', topicCount],
  ['May read', (one) => one.access && ACCESS[one.access][0], { mark: (one) => one.access !== null && ACCESS[one.access][1] }],
  ['Rule', (one) => (one.access === 'some' ? 'several rules apply: check a topic below' : one.rule), { mark: () => 'wrap' }],
]), { key: (one) => JSON.stringify([one.scope, one.selects, one.filter]) });

/** Unchanged content stays, so that the operator can select and copy it. @param {Element} place @param {Child} content */
function redraw(place, content) {
  const next = h('div', [content]);
  if (next.textContent !== place.textContent) fill(place, [...next.childNodes]);
}

/** @param {Finding[]} found */
const items = (found) => found.map(([level, text]) => h('li', { class: level }, text));

/** @param {Context['read']} read @param {string} id @param {(one: Answer.Listed) => void} closeSession */
export function session(read, id, closeSession) {
  const [title, problem, figures, ended, details] = [h('h2', id), problemText(), h('div'), h('p'), h('div')];
  const found = h('ul', { class: 'findings', 'aria-label': 'Findings' });
  const list = subscriptionTable();
  const path = h('input', { type: 'search' });
  const verdict = h('ul', { class: 'wrap', 'aria-label': 'Topic check', 'aria-live': 'polite' });
  const present = h('div', found, figures, ended, list.element,
    bar(() => change({ topic: path.value }), field('Topic that the client should receive', path), h('button', 'Check')),
    verdict, h('h2', 'Properties'), details,
    h('div', { class: 'bar' }, act('Close …', 'MODIFY_SESSION', () => last && closeSession(last.listed), problem)), problem);
  const past = h('div', h('p', 'The session has ended.'), disconnections(read, () => id).element);
  /** @type {Inspected | undefined} */
  let last;
  let checked = '';

  /** The table and the check of a topic come from one answer, so that they agree. @returns {Promise<Inspected | undefined>} */
  async function inspect() {
    const [topic, listed] = [checked, await sessionOf(read, id)];
    if (!listed) return undefined;
    let failure = '';
    const explain = (/** @type {string} */ at) => read({ explain_session: { session: id, topic: at || undefined } });
    const { json: explained } = await explain(topic && isMqtt(listed.info) ? pathOfName(topic) : topic).catch((error) => {
      if (!topic) throw error;
      failure = sentence(error);
      return explain('');
    });
    if (!explained) return undefined;
    const activity = activityOf(await read({ session_activity: id }), last?.activity.connection);
    return { listed, explained, activity, topic, verdict: explained.topic ? topicFindings(topic, explained.topic) : [['bad', failure]] };
  }

  /** It is also called every second, because data becomes old without an answer. */
  function draw() {
    if (!last) return;
    const isOld = present.closest('.old, .stale') !== null;
    const all = findings(last.explained, last.activity);
    redraw(found, items(isOld ? [['warning', 'The present state is unknown, because this data is old.'], ...all.filter(([level]) => level !== 'good')] : all));
    redraw(figures, tiles(last, isOld));
    redraw(verdict, !isOld && checked !== '' && last.topic === checked && items(last.verdict));
  }

  const piece = live([present, past], inspect, (now) => {
    [last, present.hidden, past.hidden] = [now, !now, Boolean(now)];
    if (!now) return;
    redraw(title, now.listed.info.properties.$ClientId ?? id);
    redraw(ended, lastDisconnection(now.listed, now.activity));
    redraw(details, properties(now.listed));
    list.show(now.explained.subscriptions);
    draw();
  });

  /** @param {string} topic */
  function check(topic) {
    [checked, path.value] = [topic, topic];
    draw();
    piece.refresh();
  }

  return { id, element: h('div', title, piece.element), check, draw };
}
