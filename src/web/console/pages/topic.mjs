// One topic: its value with what has changed, its properties, and the values that it has had, continued live.

import { button, clock, facts, fill, h, into, perFrame, problemText, toggle } from '../parts/dom.mjs';
import { records } from '../parts/records.mjs';
import { table } from '../parts/table.mjs';
import { asText, line, valueView } from '../parts/value.mjs';
import { remove, set, shell } from './acts.mjs';

const PAGE_VALUES = 50;

/** `changed` is called when a topic was added or removed. @param {Context} context @param {Action} changed */
export function topic(context, changed) {
  const { read, watch } = context;
  const element = h('section', { class: 'detail' });
  /** @type {string | undefined} */
  let shown;
  /** @type {Action | undefined} */
  let stop;

  /** @param {string} path */
  async function open(path) {
    const { rows: [row] } = await read({ fetch: { selector: `>${path}`, values: 0, properties: true } });
    if (shown !== path) return;
    if (!row) throw new Error('There is no topic at this path.');
    const [problem, state, info, view] = [problemText(), problemText(), h('div'), valueView()];
    /** @type {Records<{ time: number, value: unknown }>} */
    const found = records();
    /** @type {Pick<Answer.Row, 'value' | 'version'>} */
    let newest = row;
    /** @type {Position | undefined} */
    let next;
    const freeze = toggle('Freeze', () => draw());
    const readable = toggle('Binary as text', () => draw());
    /** @type {Table<Kept<{ time: number, value: unknown }>>} */
    const list = table('Values', [
      ['Position', 'position'], ['Time', (one) => clock(one.time)], ['Value', (one) => line(asText(one.value, readable.isOn()))],
    ], { key: (one) => one.key, long: true });
    const draw = perFrame(() => {
      if (freeze.isOn()) return;
      view.show(asText(newest.value, readable.isOn()));
      fill(info, facts([['Type', row.type], ['Set at', newest.version], ...Object.entries(row.properties ?? {})]));
      list.show(found.newestFirst());
    });

    /** A page of values from the log; without a place, the newest ones. @param {Position} [from] */
    async function older(from) {
      const page = await read({ history: { path, newest_first: true, limit: PAGE_VALUES, from: from && { command: from } } });
      next = page.next;
      more.hidden = !next;
      for (const { index, wall_time_ms: time, value } of page.values) found.add(index, { time, value });
      draw();
    }

    const more = button('Older values', () => older(next), problem);
    const gone = () => {
      changed();
      show(path);
    };
    fill(element, h('h2', path), info, view.element, h('div', { class: 'bar' },
      button('Set …', () => set(context, { ...newest, path, type: row.type }), problem),
      button('Remove …', () => remove(context, `>${path}`, gone), problem), freeze, row.type === 'binary' && readable, shell(context, path)), state, problem, list.element, more);
    stop = watch(`>${path}`, (event) => {
      // It may come back.
      fill(state, event.type === 'unsubscribed' && `The topic is gone: ${event.reason}.`);
      if (event.type !== 'unsubscribed') newest = event;
      // It may come after a gap. The log has all values up to it, with their times.
      if (event.initial) older().catch(into(problem));
      else if (event.version) found.add(event.version, { time: Date.now(), value: event.value });
      draw();
    }, into(problem));
    draw();
    if (!row.version) older().catch(into(problem));
  }

  /** @param {string} [path] */
  function show(path) {
    stop?.();
    stop = undefined;
    shown = path;
    fill(element);
    if (path) open(path).catch((error) => shown === path && fill(element, h('h2', path), h('p', error.message)));
  }

  return {
    element,
    /** Shows a topic, unless it is there already. @param {string} [path] */
    show: (path) => path !== shown && show(path),
    reload() {
      changed();
      show(shown);
    },
  };
}
