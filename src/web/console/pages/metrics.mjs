// Charts of all nodes over the last hour.

import { article, choice, field, fill, h } from '../parts/dom.mjs';
import { chart } from '../parts/chart.mjs';
import { change } from '../parts/route.mjs';
import { add, FIGURES } from '../parts/samples.mjs';

/** @type {MakePage} */
export function metrics({ read, samples }) {
  const charts = FIGURES.map(([name, title, print]) => /** @type {const} */ ([name, chart(title, print)]));
  const range = choice([5, 15, 60], { onchange: () => change({ range: range.value }) });
  const [problem, pages] = [h('p', { class: 'problem' }), h('p')];
  /** @type {Samples['nodes']} */
  let past = new Map();
  // A node of an earlier version refuses the read.
  read('metric_history').then(({ nodes }) => {
    past = recorded(nodes);
    draw();
  }, () => {});

  function draw() {
    const end = Date.now();
    const begin = end - Number(range.value) * 60000;
    fill(problem, samples.problem);
    const nodes = [...samples.nodes].sort();
    for (const [metric, one] of charts) {
      one.show(nodes.map(([name, { points }]) => {
        const all = [...(past.get(name)?.points[metric] ?? []), ...points[metric]];
        return [name, all.filter(([time]) => time >= begin).sort(([time], [other]) => time - other)];
      }), begin, end);
    }
  }

  return {
    element: article('Metrics', h('div', { class: 'bar' }, field('Minutes', range)), problem,
      h('div', { class: 'charts' }, charts.map(([, one]) => one.element)), pages),
    samples: draw,
    status({ nodes }) {
      if (pages.firstChild) return;
      /** @param {Answer.Member} node */
      const link = ({ name, http }) => http && [' ', h('a', { href: `http://${http}/metrics` }, name)];
      fill(pages, 'All metrics in the Prometheus text format:', nodes.map(link));
    },
    update(now) {
      range.value = now.range ?? '60';
      draw();
    },
  };
}

/** The points of the nodes' histories, which are CSV. @param {{ node: string, text: string }[]} histories */
export function recorded(histories) {
  const [nodes, now] = [new Map(), Date.now()];
  for (const { node, text } of histories) {
    const [names, ...rows] = text.trim().replace('+Inf', '20').split('\n').map((line) => line.split(','));
    for (const cells of rows) {
      const row = Object.fromEntries(cells.flatMap((cell, at) => (cell ? [[names[at], Number(cell)]] : [])));
      add(nodes, node, { ...row, newest: row.quorate_log_committed_index, time: now - row.age_ms });
    }
  }
  return nodes;
}
