// Adds, sets and removes topics, and sends messages, wills and the events of time series.

import { about } from '../errors.mjs';
import { encode, typeOf } from '../values.mjs';
import { constraintOf } from './conditions.mjs';
import { withoutWildcards } from './selectors.mjs';
import { transactionOf } from './transactions.mjs';

/** Longer than a failover, which must not publish the wills of clients that still run. */
const WILL_DELAY_MS = 10_000;
const ADD_FIRST = 'add the topic first';

export class Writer {
  #commands;
  #jsonText;

  /** @param {Own.Channel} channel */
  constructor({ commands, jsonText }) {
    this.#commands = commands;
    this.#jsonText = jsonText;
  }

  /** @param {Wire.Command} command @param {Api.WriteOptions} options */
  command(command, { timeout, idempotencyKey: key } = {}) {
    return this.#commands.send(key === undefined ? command : { once: { command, key } }, { timeout });
  }

  /** @type {Api.Session['set']} */
  async set(path, value, options = {}) {
    const { type = typeOf(value), ifMissing, properties } = options;
    const { create = !('ifVersion' in options || 'ifValue' in options) } = options;
    const constraint = constraintOf(options, { path, type, jsonText: this.#jsonText });
    const typed = encode(type, value, path, this.#jsonText);
    const command = { set_topic: { value: typed, path, constraint, add: create || ifMissing ? { properties } : undefined } };
    const remedy = command.set_topic.add ? ADD_FIRST : `${ADD_FIRST}, or pass create: true`;
    const { index, unchanged, reply } = await about(path, this.command(command, options), { 301: remedy });
    return { version: unchanged ? undefined : index, created: reply?.topic?.created ?? false };
  }

  /** @type {Api.Session['patch']} */
  async patch(path, operations, options = {}) {
    if (!Array.isArray(operations)) throw new TypeError(`${path}: a patch is an array of operations, such as [{ op: 'remove', path: '/a' }]`);
    const constraint = constraintOf(options, { path, type: 'json', jsonText: this.#jsonText });
    const command = { patch_topic: { path, patch: encode('json', operations, path).json, constraint } };
    const { index, unchanged } = await about(path, this.command(command, options), { 301: 'set the topic first' });
    return { version: unchanged ? undefined : index };
  }

  /** @type {Api.Session['publish']} */
  async publish(path, value, options = {}) {
    const { type = typeOf(value), headers } = options;
    const { index } = await about(path, this.command({ publish: { value: encode(type, value, path, this.#jsonText), path, headers } }, options));
    return { position: index };
  }

  /** @type {Api.Session['append']} */
  async append(path, value, options = {}) {
    const { type = typeOf(value), time } = options;
    return this.#writeEvent(path, { append_event: { value: encode(type, value, path, this.#jsonText), path, timestamp_ms: time?.valueOf() } }, options);
  }

  /** @type {Api.Session['edit']} */
  async edit(path, id, value, options = {}) {
    const { type = typeOf(value) } = options;
    return this.#writeEvent(path, { edit_event: { value: encode(type, value, path, this.#jsonText), path, original: id } }, options);
  }

  /** @param {string} path @param {Wire.Command} command @param {Api.WriteOptions} options */
  async #writeEvent(path, command, options) {
    const { index, reply } = await about(path, this.command(command, options), { 301: `${ADD_FIRST}, with the property TIME_SERIES` });
    const event = /** @type {Wire.SeriesEvent} */ (reply?.event);
    return { sequence: event.sequence, time: new Date(event.timestamp_ms), version: index };
  }

  /** @type {Api.Session['transact']} */
  async transact(steps, options) {
    return { version: (await this.command(transactionOf(steps, this.#jsonText), options)).index };
  }

  /** @type {Api.Session['setWill']} */
  async setWill(path, value, { type = typeOf(value), delay = WILL_DELAY_MS, timeout } = {}) {
    const will = { path, value: encode(type, value, path, this.#jsonText), delay_ms: Math.ceil(delay) };
    await about(path, this.command({ set_will: { will } }, { timeout }), { 301: ADD_FIRST });
  }

  /** @type {Api.Session['add']} */
  async add(path, { type = 'json', properties = {}, timeout } = {}) {
    const { reply } = await about(path, this.command({ add_topic: { path, specification: { type, properties } } }, { timeout }));
    return reply?.topic?.created ?? false;
  }

  /** @type {Api.Session['remove']} */
  async remove(selector, { timeout } = {}) {
    let removed = 0;
    /** @param {Wire.Reply} [reply] */
    const next = (reply) => {
      removed += reply?.removed?.count ?? 0;
      return reply?.removed?.next && { remove_topics: { selector, from: reply.removed.next } };
    };
    await this.#commands.send({ remove_topics: { selector: withoutWildcards(selector) } }, { next, timeout });
    return removed;
  }
}
