// Adds, sets and removes topics.

import { encode, typeOf } from '../values.mjs';
import { transactionOf } from './transactions.mjs';

const KNOWN_PATHS_MAX = 10_000;

export class Writer {
  /** Paths that were set, each with its topic's specification as JSON, or empty. @type {Map<string, string>} */
  #known = new Map();
  #commands;

  /** @param {Own.Channel} channel */
  constructor({ commands }) {
    this.#commands = commands;
  }

  /** Any command; a removal makes what is known of topics invalid. @param {Wire.Command} command */
  async command(command) {
    if (command.remove_topics) this.#known.clear();
    return this.#commands.send(command);
  }

  /** @type {Api.Session['set']} */
  async set(path, value, options = {}) {
    const { type = typeOf(value), ifVersion, ifMissing, properties = {}, create = ifVersion === undefined } = options;
    const constraint = [];
    if (ifVersion !== undefined) constraint.push({ version: { version: ifVersion } });
    if (ifMissing) constraint.push('no_topic');
    if (options.lock) constraint.push({ locked: { name: options.lock.name, sequence: options.lock.sequence } });
    if (constraint.length > 1) constraint.unshift({ and: { count: constraint.length } });
    const specification = { type, properties };
    const plain = { set_topic: { value: encode(type, value), path, constraint } };
    const complete = { set_topic: { ...plain.set_topic, specification } };
    const adds = create && !ifMissing;
    const wanted = JSON.stringify(specification);
    /** @param {string} found */
    const note = (found) => this.#known.has(path) && this.#known.set(path, found);
    // One command adds a removed topic again; a topic with other properties refuses it.
    const fits = adds && this.#known.get(path) === wanted;
    /** @param {number} code */
    const instead = (code) => {
      if (!fits) return adds && code === 301 && complete;
      if (code !== 302 && code !== 401) return false;
      note('');
      return plain;
    };
    // With a lock, only the answer says whether the topic has to be added, and later commands wait for it.
    const next = options.lock && adds && !this.#known.has(path) ? () => undefined : undefined;
    const entry = this.#commands.prepare(ifMissing || fits ? complete : plain, { instead, next });
    entry.isFirst = adds && !this.#known.has(path);
    let adding;
    // An addition ahead would take effect even if the lock is lost.
    if (entry.isFirst && !options.lock && this.#commands.mayAdd !== false) {
      // Later commands wait for the first addition: a node slows down a session after many refusals.
      const next = this.#commands.mayAdd === undefined ? () => undefined : undefined;
      const ahead = this.#commands.prepare({ add_topic: { path, specification } }, { next, isAhead: true });
      adding = ahead.answer.catch(() => {});
      adding.then((added) => added && note(wanted));
      this.#commands.enqueue(ahead);
    }
    if (entry.isFirst) {
      if (this.#known.size >= KNOWN_PATHS_MAX) this.#known.clear();
      this.#known.set(path, '');
    }
    this.#commands.enqueue(entry);
    const { index, unchanged, reply } = await entry.answer;
    const created = [await adding, { reply }].some((answer) => answer?.reply?.topic?.created);
    if (created) note(wanted);
    return { version: unchanged ? undefined : index, created };
  }

  /** @type {Api.Session['transact']} */
  async transact(steps) {
    const command = transactionOf(steps);
    if (steps.some((step) => 'remove' in step)) this.#known.clear();
    return { version: (await this.#commands.send(command)).index };
  }

  /** @type {Api.Session['add']} */
  async add(path, { type = 'json', properties = {} } = {}) {
    const { reply } = await this.command({ add_topic: { path, specification: { type, properties } } });
    return reply?.topic?.created ?? false;
  }

  /** @type {Api.Session['remove']} */
  async remove(selector) {
    this.#known.clear();
    let removed = 0;
    /** @param {Wire.Reply} [reply] */
    const next = (reply) => {
      removed += reply?.removed?.count ?? 0;
      return reply?.removed?.next && { remove_topics: { selector, from: reply.removed.next } };
    };
    const entry = this.#commands.prepare({ remove_topics: { selector } }, { next });
    this.#commands.enqueue(entry);
    await entry.answer;
    return removed;
  }
}
