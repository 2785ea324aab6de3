// The settings of the nodes, side by side.

import { article, facts, fill, h } from '../parts/dom.mjs';
import { text } from '../parts/lists.mjs';
import { live } from '../parts/live.mjs';
import { table } from '../parts/table.mjs';

const NODES = 'Node settings';
const REFRESH_MS = 10_000;

/** @type {MakePage} */
export function settings({ read }) {
  const [cluster, place] = [h('div'), h('div')];
  let drawn = '';

  /** A row for each setting, a column for each node. @param {Answer.Texts} answer */
  function draw({ nodes: all }) {
    // A new table would lose the operator's selection and order.
    if (drawn === JSON.stringify(all)) return;
    drawn = JSON.stringify(all);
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
    fill(place, all.filter((node) => !node.text).map((node) => h('p', `No settings from ${node.node}: ${node.missing?.text ?? 'it has none'}.`)), element);
  }

  return {
    element: article('Settings', cluster, live(place, () => read({ node_details: 'settings' }), draw, REFRESH_MS).element),
    status({ cluster_id: id, lineage, feature_level: level }) {
      const now = facts([['Cluster', id], ['Lineage', lineage], ['Feature level', level]]);
      if (now.textContent !== cluster.textContent) fill(cluster, now);
    },
  };
}
