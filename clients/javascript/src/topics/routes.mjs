// Finds the callbacks of a topic without visiting the subscriptions of other branches.

import { ancestorsOf } from './selectors.mjs';

/** A map from keys to sets, which keeps no empty set. @template Key, Member */
export class Groups {
  /** @type {Map<Key, Set<Member>>} */
  #sets = new Map();

  /** @param {Key} key */
  get(key) {
    return [...(this.#sets.get(key) ?? [])];
  }

  /** @param {Key} key @param {Member} member */
  add(key, member) {
    this.#sets.set(key, (this.#sets.get(key) ?? new Set()).add(member));
  }

  /** @param {Key} key @param {Member} member */
  delete(key, member) {
    const members = this.#sets.get(key);
    if (members?.delete(member) && members.size === 0) this.#sets.delete(key);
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

  /** The handlers whose selectors match a path, oldest first. @param {string} path */
  handlersOf(path) {
    const near = new Set(['', ...ancestorsOf(path), path].flatMap((root) => this.#byRoot.get(root)));
    const matching = [...near].filter(({ members }) => members.some(({ selects }) => selects(path)));
    return matching.sort((left, right) => left.number - right.number).map(({ handler }) => handler);
  }
}
