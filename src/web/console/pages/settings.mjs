// The settings of the nodes, side by side.

import { article, facts, fill, h } from '../parts/dom.mjs';
import { awaited, text } from '../parts/lists.mjs';
import { table } from '../parts/table.mjs';

const NODES = 'Node settings';

/** @type {MakePage} */
export function settings({ read }) {
  const cluster = h('div');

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
    const { element, show } = table(NODES, [['Setting', 'key'], ...known.map(column)], { wraps: true });
    show(rows.sort((one, other) => Number(other.differs) - Number(one.differs)));
    return [element, all.filter((node) => !node.text).map((node) => h('p', `${node.node}: ${node.missing?.text ?? 'none'}`))];
  }

  return {
    element: article('Settings', cluster, awaited(NODES, nodes())),
    status({ cluster_id: id, lineage, feature_level: level }) {
      fill(cluster, facts([['Cluster', id], ['Lineage', lineage], ['Feature level', level]]));
    },
  };
}
