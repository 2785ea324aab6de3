// Where topics come from besides their publishers: topic views, branch mappings and remote servers.

import { article, clock, count } from '../parts/dom.mjs';
import { list, text } from '../parts/lists.mjs';
import { address } from '../parts/route.mjs';

/** Captures the path after `to` up to its first directive, and the `<` that begins that directive. */
const TARGET = /^\s*map\s*(?:"(?:\\.|[^\\"])*"|'(?:\\.|[^\\'])*'|\S+)\s*to\s*(?:"((?:\\.|[^\\"<])*)|'((?:\\.|[^\\'<])*)|((?:\\.|[^\\\s<])*))(<?)/is;

/** The selector of all paths that begin with a text. @param {string} start */
const beginningWith = (start) => `?${start.replace(/[\\.*+?^${}()|[\]]/g, '\\$&')}${start.endsWith('/') ? '/' : '.*//'}`;

/** A selector that covers the topics of a view. It also covers other topics in the same branch. @param {Answer.View} view */
function targetOf({ specification }) {
  const [, double, single, bare = '', directive = '<'] = TARGET.exec(specification) ?? [];
  const start = (double ?? single ?? bare).replace(/\\(.)/gs, '$1').replace(/^\//, '');
  return directive ? beginningWith(start) : `>${start}`;
}

/** @type {Table.Column<Answer.View>[]} */
const VIEWS = [
  ['Name', 'name'],
  ['State', 'state', { mark: (view) => (view.state === 'complete' ? 'good' : 'warning') }],
  ['Topics', (view) => count(view.references), { value: (view) => view.references }],
  ['Found in', targetOf, { href: (view) => address('topics', { select: targetOf(view) }) }],
  ['Specification', 'specification', { mark: () => 'wrap value' }],
  ['Precedence', 'precedence', { value: (view) => view.precedence }],
  ['Put by', (view) => `${view.principal || '(anonymous)'} with ${view.roles.join(', ') || 'no roles'}, at entry ${view.put}`],
];

/** @type {Table.Column<Answer.Mapping>[]} */
const MAPPINGS = [
  ['Branch', 'branch'],
  ['Targets, of which the first match applies', ({ rows }) => rows.map(({ filter, target }) => `${target} if ${filter}`).join('\n'), { mark: () => 'value' }],
];

/** Only the node that runs a link knows its state. @param {Answer.Remote} remote */
const linkOf = ({ link, node }) => (link
  ? `${link.state} on ${node} since ${clock(link.since_ms)}${link.error && `; last error: ${link.error}`}`
  : `known only to ${node ?? 'the leader'}`);

/** @type {Table.Column<Answer.Remote>[]} */
const REMOTES = [
  ['Name', 'name'],
  ['Link', linkOf],
  ['Source', (remote) => `${remote.selector} at ${text(remote.addresses)}`],
  ['Login', (remote) => `${remote.principal || '(anonymous)'}, with the files ${remote.credentials}.*`],
  ['Branch', 'branch', { href: (remote) => address('topics', { select: beginningWith(`${remote.branch}/`) }) }],
  ['Topics', (remote) => count(remote.topics), { value: (remote) => remote.topics }],
  ['Position', (remote) => `${text(remote.position)}${remote.lineage ? ` of the lineage ${remote.lineage}` : ''}`],
  ['Resets', (remote) => count(remote.resets), { value: (remote) => remote.resets }],
];

/** @type {MakePage} */
export const views = ({ read }) => ({
  element: article('Views', list(read, 'Topic views', 'views', 'views', VIEWS), list(read, 'Branch mappings', 'branch_mappings', 'mappings', MAPPINGS),
    list(read, 'Remote servers', 'remotes', 'remotes', REMOTES)),
});
