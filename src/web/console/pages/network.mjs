// The members of the cluster by name, also those that are away, their connections, and acts on them.

import { article, bytes, choice, clock, count, facts, field, fill, h, problemText } from '../parts/dom.mjs';
import { act, ask, may } from '../parts/changes.mjs';
import { ms } from '../parts/samples.mjs';
import { table } from '../parts/table.mjs';

const NEEDS = 'CONTROL_SERVER';
const REMOVED = 'The node is removed permanently. It can rejoin with an empty data directory.';
const DRAINED = 'The node continues to replicate and vote, but gives up leadership. It serves clients again after a restart.';
const REPLACED = 'Then start a node of the same name with an empty data directory. It joins, and votes once it has caught up.';

/** @type {MakePage} */
export function network({ read, samples }) {
  const [summary, problem, chosen] = [h('div'), problemText(), choice([])];
  const links = h('div', { class: 'scroll', tabindex: 0, role: 'region', 'aria-label': 'Connections' });
  /** @type {Answer.Status} */
  let status;
  let isKnown = false;

  /**
   * A column with a figure; one of a member that is away is not known.
   * @type {(name: string, value: (node: Answer.Member, known?: Sampled) => number | undefined, print?: Print) => Table.Column<Answer.Member>}
   */
  const figure = (name, value, print = count) => {
    /** @param {Answer.Member} node */
    const known = (node) => (node.state ? value(node, samples.nodes.get(node.name)) : undefined);
    return [name, (node) => print(known(node)), { value: known }];
  };
  const newest = () => Math.max(...status.nodes.map((node) => node.committed_index ?? 0));
  /** @type {Table.Options<Answer.Member>} */
  const options = { key: (node) => node.name, mark: (node) => !node.state && 'away' };
  /** @type {Table<Answer.Member>} */
  const members = table('Members', [
    ['Name', 'name'],
    ['State', (node) => (isKnown ? stateOf(node) : 'unknown'), { mark: (node) => (isKnown && node.state === 'ready' ? 'good' : 'bad') }],
    ['Role', (node) => (isKnown ? node.role : undefined)],
    ['Member', 'membership'],
    ['Address', 'address'],
    ['Version', (node) => samples.nodes.get(node.name)?.now?.version],
    ['State hash', (node) => node.state_hash?.slice(0, 8), { title: (node) => node.state_hash }],
  ], options);
  /** @type {Table<Answer.Member>} */
  const loads = table('Load', [
    ['Name', 'name'],
    figure('Behind', (node) => newest() - (node.applied_index ?? NaN)),
    figure('Topics', (node) => node.topics),
    figure('Sessions', (node) => node.sessions),
    figure('Updates/s', (_, known) => known?.points.quorate_updates_applied_total.at(-1)?.[1]),
    figure('Flush p99', (_, known) => known?.points.quorate_disk_flush_seconds.at(-1)?.[1], ms),
    figure('Log', (_, known) => known?.now?.quorate_log_bytes, bytes),
  ], options);

  function draw() {
    const { quorum: { live, needed, voters }, nodes, leader, term, hash_index: index } = status;
    const { state_bytes: size, state_limit_bytes: limit } = status;
    const hashes = new Set(nodes.map((node) => node.state_hash).filter(Boolean));
    fill(summary, facts(!isKnown ? [['Quorum', 'unknown, because no node answers']] : [
      ['Quorum', `${live} of ${voters} voters, ${needed} needed`], ['Spare voters', live < needed ? 'no quorum' : live - needed],
      ['Leader', leader], ['Term', term], ['State', index && `${hashes.size > 1 ? 'DIFFERS' : 'equal'} at entry ${index}`],
      ['State size', size === undefined ? null : `${bytes(size)}${limit ? ` of ${bytes(limit)}` : ''}`],
    ]));
    members.show(nodes);
    loads.show(nodes);
    fill(links, isKnown ? matrix(status, samples.nodes) : 'Unknown.');
    const names = nodes.map((node) => node.name);
    if (names.join() !== Array.from(chosen.options, (option) => option.value).join()) fill(chosen, names.map((name) => h('option', name)));
  }

  /**
   * The cluster takes no version for these changes, so the page refuses one whose preview is outdated.
   * @param {{ title: string, content: Child, verb: string, query: Record<string, string>, done: string }} change
   */
  function confirm({ query, done, ...dialog }) {
    const state = () => isKnown && JSON.stringify([status.leader, status.nodes.map((node) => [node.name, node.membership, node.state])]);
    const seen = state();
    if (!seen) throw new Error('The members cannot be changed while their state is unknown. Wait until a node answers.');
    const run = async () => {
      if (state() !== seen) throw new Error('The members or their states have changed since this preview. Close it, and open it again.');
      await read(query);
      return done;
    };
    ask({ ...dialog, run, typed: chosen.value });
  }

  function lead() {
    const name = chosen.value;
    const text = `${status.leader ?? 'No node'} is the leader now. The quorum does not change, and writes pause briefly.`;
    const query = { transfer_leadership: name };
    confirm({ title: `Make ${name} the leader`, content: h('p', text), verb: 'Make it the leader', query, done: `${name} is the leader.` });
  }

  function drain() {
    const name = chosen.value;
    const { sessions } = status.nodes.find((node) => node.name === name) ?? {};
    const left = status.nodes.filter((node) => node.state === 'ready' && node.name !== name).map((node) => node.name);
    const content = [
      facts([['Sessions that move', count(sessions)], ['Nodes left to serve clients', left.join(', ') || 'NONE']]),
      !left.length && h('p', { class: 'bad' }, 'This will be refused: start another node first.'), h('p', DRAINED),
    ];
    confirm({ title: `Drain ${name}`, content, verb: 'Drain', query: { drain_member: name }, done: `${name} has begun to hand its clients over.` });
  }

  /** `what` says what comes after the removal. @param {string} verb @param {string} what */
  const remove = (verb, what) => () => {
    const name = chosen.value;
    const { live, needed, voters } = status.quorum;
    const left = status.nodes.filter((node) => node.membership === 'voter' && node.name !== name);
    const majority = (/** @type {number} */ count) => Math.floor(count / 2) + 1;
    // With cluster.quorum more than a majority is needed.
    const wanted = needed > majority(voters) ? Math.min(needed, left.length) : 0;
    const [alive, enough] = [left.filter((node) => node.state).length, Math.max(majority(left.length), wanted)];
    const content = [
      facts([['Voters', `${voters} → ${left.length}`], ['Needed', `${needed} → ${enough}`], ['Live', `${live} → ${alive}`],
        ['Spare voters afterwards', alive < enough ? 'NO QUORUM' : alive - enough]]),
      alive < enough && h('p', { class: 'bad' }, 'The removal waits until enough others are live. Start them first.'), h('p', what),
    ];
    confirm({ title: `${verb} ${name}`, content, verb, query: { remove_member: name }, done: `${name} is no longer a member.` });
  };

  return {
    element: article('Network', summary, members.element, loads.element, h('section', h('h2', 'Connections between members'), links),
      h('section', { 'data-needs': NEEDS, class: !may(NEEDS) && 'denied' }, h('h2', 'Change the cluster'), h('div', { class: 'bar' }, field('Member', chosen),
        act('Make it the leader …', NEEDS, lead, problem), act('Drain it …', NEEDS, drain, problem),
        act('Replace it …', NEEDS, remove('Replace', REPLACED), problem), act('Remove it …', NEEDS, remove('Remove', REMOVED), problem)), problem)),
    status(now, isCurrent) {
      [status, isKnown] = [now, isCurrent];
      draw();
    },
  };
}

/** @param {Answer.Member} node */
function stateOf({ state, seen, transfer }) {
  if (!state) return seen ? `unreachable since ${clock(seen)}` : 'unreachable';
  return transfer ? `${state}, ${bytes(transfer.received_bytes)} of ${bytes(transfer.file_bytes)}` : state;
}

/**
 * The round-trip times that each member measures. One that is away does not say them.
 * @param {Answer.Status} status @param {Samples['nodes']} samples
 */
function matrix({ nodes, missing_links: missing }, samples) {
  const pairs = new Set(missing.flatMap(([one, other]) => [`${one} ${other}`, `${other} ${one}`]));
  /** @param {Answer.Member} one @param {Answer.Member} other */
  const cell = (one, other) => {
    if (one === other) return h('td', '·');
    if (!one.state) return h('td', { class: 'quiet' }, 'unreachable');
    const figure = (/** @type {string} */ name) => samples.get(one.name)?.now?.[`quorate_peer_${name}_seconds ${other.name}`];
    const [time, last] = [figure('round_trip'), figure('connected_timestamp')];
    const isThere = other.state && time !== 0 && !pairs.has(`${one.name} ${other.name}`);
    if (isThere) return h('td', { class: 'good' }, time ? ms(1000 * time) : 'connected');
    return h('td', { class: 'bad' }, last ? `down since ${clock(1000 * last)}` : 'down');
  };
  return h('table', { 'aria-label': 'Connections between members' },
    h('thead', h('tr', h('td'), nodes.map(({ name }) => h('th', { scope: 'col' }, name)))),
    h('tbody', nodes.map((one) => h('tr', h('th', { scope: 'row' }, one.name), nodes.map((other) => cell(one, other))))));
}
