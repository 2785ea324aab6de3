// The selections, listeners, handlers and will of a session, as the commands that give them to its successor.

import { base64Line } from '../binary.mjs';
import { mayOverlap } from '../topics/selectors.mjs';

/** The scope, listener, handler or will that a command changes. @param {Wire.Command} command */
export function groupOf(command) {
  const [[name, { scope = '', listener, purpose, path }]] = Object.entries(Object(command));
  if (name === 'select') return `scope ${scope}`;
  if (name.endsWith('listen')) return `listener ${listener}`;
  return name.endsWith('register_handler') ? `${purpose} ${path}` : name;
}

export class Registrations {
  /** By scope, listener or handler. Within each, the order matters. @type {Map<string, Own.Registered[]>} */
  #groups = new Map();

  /** Notes a command that the cluster has applied. @param {Own.Entry} entry */
  record(entry) {
    const { lost } = entry;
    const command = JSON.parse(base64Line(entry));
    const [[name, { selector, select }]] = Object.entries(command);
    const group = groupOf(command);
    const registered = { command, group, selector, select, lost };
    if (name === 'select' || name === 'listen') this.#select(group, registered);
    else if (name === 'unlisten' || name === 'unregister_handler') this.#groups.delete(group);
    else if (name === 'register_handler' || name === 'set_will') this.#groups.set(group, [registered]);
  }

  /** @param {string} key @param {Own.Registered} change */
  #select(key, change) {
    const earlier = change.selector === '?.*//' ? [] : (this.#groups.get(key) ?? []);
    const group = earlier.filter(({ selector }) => selector !== change.selector);
    if (change.select || group.some(({ select, selector }) => select && mayOverlap(selector, change.selector))) group.push(change);
    if (group.some(({ select }) => select)) this.#groups.set(key, group);
    else this.#groups.delete(key);
  }

  get all() {
    return [...this.#groups.values()].flat();
  }

  /** The chosen commands, and the later ones of their groups from the next deselection on. @param {Set<Own.Registered>} chosen */
  toRepeat(chosen) {
    return [...this.#groups.values()].flatMap((group) => {
      const first = group.findIndex((registered) => chosen.has(registered));
      const undoing = first < 0 ? -1 : group.findIndex(({ select }, at) => at > first && !select);
      return group.filter((registered, at) => chosen.has(registered) || (undoing >= 0 && at >= undoing));
    });
  }

  /** False if the program has given it up or replaced it already. @param {Own.Registered} registered */
  delete(registered) {
    const group = this.#groups.get(registered.group) ?? [];
    const rest = group.filter((other) => other !== registered);
    if (rest.length > 0) this.#groups.set(registered.group, rest);
    else this.#groups.delete(registered.group);
    return rest.length < group.length;
  }
}
