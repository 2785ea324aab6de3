// What the nodes and the cluster are configured to do.

import { article, facts, fill, h } from '../parts/dom.mjs';
import { table } from '../parts/table.mjs';

const NODES = 'Node settings';
/** Title, query, and the member of its answer. @type {[string, Answer.ListName, Answer.ListMember][]} */
const LISTS = [
  ['Topic views', 'views', 'views'], ['Metric collectors', 'collectors', 'collectors'], ['Branch mappings', 'branch_mappings', 'mappings'],
  ['Remote servers', 'remotes', 'remotes'], ['Locks', 'locks', 'locks'],
];

/** The end of an entry is written as the entry alone. @param {unknown} value */
const text = (value) => (typeof value === 'object' ? JSON.stringify(value) : String(value ?? '–').replace(/\.65535\.4294967295$/, ''));

/** @type {MakePage} */
export function settings({ read }) {
  const cluster = h('div');

  /** @param {typeof LISTS[0]} list */
  async function list([title, query, member]) {
    /** @type {Record<string, unknown>[]} */
    const rows = [];
    for (let /** @type {unknown} */ next = null; next !== undefined;) {
      const answer = await read(query === 'collectors' ? query : { [query]: next });
      rows.push(...answer[member]);
      next = answer.next ?? undefined;
    }
    const names = Object.keys(Object.assign({}, ...rows));
    /** @type {Table<typeof rows[0]>} */
    const { element, show } = table(title, names.map((name) => [name.replaceAll('_', ' '), (row) => text(row[name])]), { long: true });
    show(rows);
    return element;
  }

  /** A row for each setting, a column for each node. */
  async function nodes() {
    const { nodes: all } = await read({ node_details: 'settings' });
    /** @type {[string, Record<string, unknown>][]} */
    const known = all.filter((node) => node.text).map((node) => [node.node, JSON.parse(node.text)]);
    const keys = [...new Set(known.flatMap(([, values]) => Object.keys(values)))];
    const rows = keys.map((key) => {
      const values = known.map(([, of]) => text(of[key]));
      return { key, values, differs: new Set(values).size > 1 };
    });
    /** @type {(node: typeof known[0], at: number) => Table.Column<Setting>} */
    const column = ([name], at) => [name, (row) => row.values[at], { mark: (row) => row.differs && 'changed' }];
    const { element, show } = table(NODES, [['Setting', 'key'], ...known.map(column)], { long: true });
    show(rows.sort((one, other) => Number(other.differs) - Number(one.differs)));
    return [element, all.filter((node) => !node.text).map((node) => h('p', `${node.node}: ${node.missing?.text ?? 'none'}`))];
  }

  /** @param {string} title @param {Promise<Child>} found */
  function awaited(title, found) {
    const place = h('div');
    found.then((elements) => fill(place, elements), (error) => fill(place, title, ': ', error.message));
    return place;
  }

  const places = [awaited(NODES, nodes()), ...LISTS.map((one) => awaited(one[0], list(one)))];
  return {
    element: article('Settings', cluster, places),
    status({ cluster_id: id, lineage, feature_level: level }) {
      fill(cluster, facts([['Cluster', id], ['Lineage', lineage], ['Feature level', level]]));
    },
  };
}
