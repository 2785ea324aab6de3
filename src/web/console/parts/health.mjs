// What the page knows about the cluster: its status, whether that is current, and which nodes the browser can reach.

import { fill, h, say } from './dom.mjs';
import { sentence } from './errors.mjs';
import { confirm } from './live.mjs';

export const STATUS_MS = 2000;
/** The status counts as unknown when no answer has arrived for this long. */
const CURRENT_MS = 8000;
/** States in which somebody has to do something. */
const ALARMING = ['quarantined', 'poisoned', 'read-only'];
/** A node in another state may not have the newest changes. */
const IN_STEP = ['ready', 'read-only', 'drained'];
const DENIED = 401;
const LIST = new Intl.ListFormat('en');

const [alarms, reach] = [h('p', { role: 'status' }), h('p')];
/** When each member was last seen. @type {Map<string, number>} */
const seen = new Map();
let [answeredAt, problem, isInStep] = [0, '', false];

export const health = {
  element: h('div', { class: 'alarms' }, alarms, reach),
  /** @type {{ name: string, web: string }[]} */
  nodes: [],
  /** @type {Answer.Status | undefined} */
  status: undefined,
  isCurrent: () => Date.now() - answeredAt < CURRENT_MS,
};

/** Reads where the nodes are. The former list stays if the page's own node has ended. */
export async function findNodes() {
  const answer = await fetch('/v1/nodes', { signal: AbortSignal.timeout(CURRENT_MS) }).catch(() => {});
  if (answer?.ok) health.nodes = await answer.json();
}

/** Says which nodes answer this browser, with links to their consoles. */
export async function probeNodes() {
  const { nodes } = health;
  const answers = await Promise.all(nodes.map(({ web }) =>
    fetch(new URL('/v1/nodes', web), { signal: AbortSignal.timeout(STATUS_MS) }).then(() => true, () => false)));
  const [near, far] = [nodes.filter((_, at) => answers[at]), nodes.filter((_, at) => !answers[at])];
  const links = near.flatMap(({ name, web }, at) => [at > 0 && ', ', h('a', { href: `${web}${location.hash}` }, name)]);
  const content = h('span', near.length > 0 && ['This browser can reach ', links, '. '],
    far.length > 0 && `This browser cannot reach ${LIST.format(far.map(({ name }) => name))}.`);
  if (!health.isCurrent() && content.textContent !== reach.textContent) fill(reach, content);
}

/** The connection is in doubt, so the status is unknown until the next answer. */
export function doubt() {
  answeredAt = 0;
}

/** Forgets everything at the end of a login. */
export function forget() {
  [answeredAt, problem, health.status] = [0, '', undefined];
  fill(alarms);
  fill(reach);
}

/** @param {Api.Session} session @param {Context['read']} read @param {() => string | undefined} serving */
export async function readStatus(session, read, serving) {
  try {
    const { json: status } = await read('cluster_status');
    for (const node of status.nodes) {
      if (node.state) seen.set(node.name, Date.now());
      node.seen = seen.get(node.name);
    }
    const own = status.nodes.find(({ name }) => name === serving());
    [health.status, problem] = [status, ''];
    isInStep = status.quorum.live >= status.quorum.needed && IN_STEP.includes(own?.state ?? '');
  } catch (error) {
    if (/** @type {Failure} */ (error).code !== DENIED) return;
    // An operator who may not see the status still needs to know whether the other pages are current.
    if (!await session.read('ping', { level: 'linearizable', timeout: CURRENT_MS }).then(() => true, () => false)) return;
    [health.status, problem, isInStep] = [undefined, `The cluster's health is not shown. ${sentence(error)}`, true];
  }
  answeredAt = Date.now();
  confirm(isInStep);
}

/** Returns whether the data on the page is confirmed. @param {string | undefined} serving */
export function drawAlarms(serving) {
  const { nodes = [], quorum } = health.status ?? {};
  const isConfirmed = health.isCurrent() && isInStep;
  const found = [];
  if (!health.isCurrent()) {
    found.push('No node serves this page, so the health of the cluster is unknown.');
  } else {
    fill(reach);
    if (quorum && quorum.live < quorum.needed) found.push('There is no quorum. Start the nodes that are missing.');
    for (const { name, state } of nodes) {
      if (!state) found.push(`${name} is unreachable.`);
      else if (ALARMING.includes(state) || (name === serving && !IN_STEP.includes(state))) found.push(`${name} is ${state}.`);
    }
    if (new Set(nodes.map((node) => node.state_hash).filter(Boolean)).size > 1) found.push('The state hashes of the members differ.');
    if (problem) found.push(problem);
  }
  if (!isConfirmed) confirm(false);
  say(alarms, found.join(' '));
  return isConfirmed;
}
