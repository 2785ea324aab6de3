// Charts of all nodes over the last hour, and the metric collectors.

import { article, choice, field, fill, h } from '../parts/dom.mjs';
import { chart } from '../parts/chart.mjs';
import { list } from '../parts/lists.mjs';
import { change } from '../parts/route.mjs';
import { FIGURES, lines } from '../parts/samples.mjs';

/** @type {MakePage} */
export function metrics({ read, samples }) {
  const charts = FIGURES.map(([name, title, print]) => /** @type {const} */ ([name, chart(title, print)]));
  const range = choice([5, 15, 60], { onchange: () => change({ range: range.value }) });
  const [problem, pages] = [h('p', { class: 'problem' }), h('p')];

  function draw() {
    const end = Date.now();
    const begin = end - Number(range.value) * 60000;
    fill(problem, samples.problem);
    for (const [metric, one] of charts) one.show(lines(samples, metric, begin), begin, end);
  }

  return {
    element: article('Metrics', h('div', { class: 'bar' }, field('Minutes', range)), problem,
      h('div', { class: 'charts' }, charts.map(([, one]) => one.element)), pages, list(read, 'Metric collectors', 'collectors', 'collectors')),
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
