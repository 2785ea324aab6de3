// The clients that have recently disconnected, including those whose sessions have ended.

import { clock, fill, h } from '../parts/dom.mjs';
import { reasonOf } from '../parts/findings.mjs';
import { live } from '../parts/live.mjs';
import { table } from '../parts/table.mjs';

const REFRESH_MS = 5000;

/** @param {Answer.Texts} answer @returns {Answer.Disconnection[]} */
export const disconnectionsOf = ({ nodes }) =>
  nodes.flatMap(({ node, text }) => text.split('\n').filter(Boolean).map((line) => ({ ...JSON.parse(line), node })));

/** @param {Context['read']} read @param {() => string} text what is searched for */
export function disconnections(read, text) {
  /** @type {Table<Answer.Disconnection>} */
  const list = table('Recent disconnections', [
    ['Time', (one) => clock(one.at_ms)],
    ['Principal', (one) => one.principal || '(anonymous)', { mark: () => 'wrap' }],
    ['Client identifier', 'client_id', { mark: () => 'wrap' }],
    ['Address', 'address'],
    ['Node', 'node'],
    ['Count', 'count', { value: (one) => one.count }],
    ['Last reason', reasonOf, { mark: () => 'wrap' }],
  ], { key: (one) => `${one.node} ${one.session}` });
  const note = h('p', { class: 'quiet' });
  return live([list.element, note], () => read({ disconnections: text() }), (answer) => {
    list.show(disconnectionsOf(answer).sort((one, other) => other.at_ms - one.at_ms));
    fill(note, answer.nodes.some((one) => one.is_cut) && 'Only the newest are listed. Search to find others. ',
      answer.nodes.map((one) => one.missing && `${one.node} did not answer. `));
  }, REFRESH_MS);
}
