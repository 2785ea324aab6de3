// Finds the callbacks of a topic without visiting the subscriptions of other branches.

import { ancestorsOf } from './selectors.mjs';

/** A map from keys to short lists, which keeps no empty list and never changes one in place. @template Key, Member */
export class Groups {
  /** @type {Map<Key, Member[]>} */
  #lists = new Map();

  /** @param {Key} key */
  get(key) {
    return this.#lists.get(key) ?? [];
  }

  /** @param {Key} key @param {Member} member */
  add(key, member) {
    const members = this.#lists.get(key);
    if (!members?.includes(member)) this.#lists.set(key, members ? [...members, member] : [member]);
  }

  /** @param {Key} key @param {Member} member */
  delete(key, member) {
    const others = this.get(key).filter((other) => other !== member);
    if (others.length > 0) this.#lists.set(key, others);
    else this.#lists.delete(key);
  }
}

export class Routes {
  /** @type {Groups<string, Own.Route>} */
  #byRoot = new Groups();

  /** @param {Own.Route} route */
  add(route) {
    for (const { root } of route.members) this.#byRoot.add(root, route);
  }

  /** @param {Own.Route} route */
  delete(route) {
    for (const { root } of route.members) this.#byRoot.delete(root, route);
  }

  /** The routes whose selectors match a path, oldest first. One with several roots may be repeated. @param {string} path */
  matching(path) {
    const found = [];
    for (const root of ['', ...ancestorsOf(path), path]) {
      for (const route of this.#byRoot.get(root)) {
        if (route.members.some((member) => member.root === root && member.selects(path))) found.push(route);
      }
    }
    return found.length > 1 ? found.sort((left, right) => left.number - right.number) : found;
  }
}
