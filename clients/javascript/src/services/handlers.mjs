// Calls of the node: passes requests and notifications of missing topics to the program's handlers.

import { serialized } from '../binary.mjs';
import { QuorateError, Rejection, about, reasonOf } from '../errors.mjs';
import { typedAsText } from '../json_text.mjs';
import { VALUE_BYTES_MAX, checked, encode, isOversized, typeOf, untyped } from '../values.mjs';

/**
 * A node ends the session for a reply that it cannot read.
 * @param {string} path @param {boolean} jsonText @param {any} value @param {Api.TopicType} [type]
 */
function replyOf(path, jsonText, value = null, type = typeOf(value)) {
  const encoded = encode(type, value, path, jsonText);
  // Parsing throws for a text that is not JSON.
  if ('json_text' in encoded) JSON.parse(value);
  return encoded;
}

export class Handlers {
  /** By path. `session`: for requests to this session, of which the cluster knows nothing. @type {Own.Receivers} */
  #receivers = { requests: new Map(), missing_topics: new Map(), session: new Map() };
  #channel;

  /** @param {Own.Channel} channel */
  constructor(channel) {
    this.#channel = channel;
  }

  /**
   * @param {keyof Own.Receivers} purpose @param {string} given @param {Own.Receiver} receiver
   * @returns {Promise<Api.Registration>}
   */
  async add(purpose, given, receiver) {
    const { commands } = this.#channel;
    const [receivers, path] = [this.#receivers[purpose], given.replace(/^\/|\/$/g, '')];
    this.#channel.checkOpen();
    if (typeof receiver.receive !== 'function') throw new TypeError(`the handler of ${path} must be a function`);
    if (receivers.has(path)) throw new QuorateError(601, `the session already has a handler at ${path} (601)`);
    // The first call may arrive before the answer.
    receivers.set(path, receiver);
    const forget = () => receivers.get(path) === receiver && receivers.delete(path);
    const unregister = () => commands.giveUp({ unregister_handler: { purpose, path } }, () => !receivers.has(path));
    if (purpose !== 'session') {
      const command = { register_handler: { purpose, path, properties: receiver.properties ?? [] } };
      await about(path, commands.send(command, { lost: forget })).catch((error) => {
        if (forget() && error.outcomeUnknown) unregister().catch(() => {});
        throw error;
      });
    }
    return {
      async close() {
        if (forget() && purpose !== 'session') await commands.limited(unregister());
      },
    };
  }

  /** A call is answered on its own connection or not at all. @param {Wire.Call} line @param {Own.Connection} link */
  async take({ call, asked: { request, missing_topics: missing } }, link) {
    let line;
    try {
      const answer = request ? await this.#serve(request) : missing && this.#notify(missing);
      line = serialized({ call, answer: answer ?? 'no_stream' });
      if (isOversized(Object(answer).value, line)) throw new RangeError(`the handler's reply is over the limit of ${VALUE_BYTES_MAX} bytes`);
      // Escapes can make a string six times as long.
      checked(line);
    } catch (error) {
      // Other errors can hold secrets, such as the address and password of a database.
      const isDeliberate = error instanceof Rejection;
      if (!isDeliberate) console.error(`quorate: the handler of ${request?.path} has failed:`, error);
      line = serialized({ call, answer: { rejected: isDeliberate ? reasonOf(error) : 'the handler has failed' } });
    }
    link.send(line.text, line.raws);
  }

  /** @param {Wire.Request} request */
  async #serve({ path, value: typed, sender, properties = {}, handler }) {
    const receiver = handler === undefined ? this.#nearest(path) : this.#receivers.requests.get(handler);
    if (!receiver) return undefined;
    const { jsonText } = this.#channel;
    const { type, value } = untyped(jsonText ? typedAsText(typed) : typed);
    if (receiver.type && receiver.type !== type) return { wrong_type: `${path} takes ${receiver.type} values, not ${type}` };
    return { value: replyOf(path, jsonText, await receiver.receive(value, { path, type, sender, properties }), receiver.replyType) };
  }

  /** @param {string} path */
  #nearest(path) {
    for (const names = path.split('/'); names.length > 0; names.pop()) {
      const receiver = this.#receivers.session.get(names.join('/'));
      if (receiver) return receiver;
    }
    return undefined;
  }

  /** @param {Wire.MissingTopics} missing */
  #notify({ handler, selector, prefix, session, properties = {}, node }) {
    const receiver = this.#receivers.missing_topics.get(handler);
    if (!receiver) return undefined;
    Promise.resolve({ selector, prefix, session, properties, node }).then(receiver.receive)
      .catch((error) => console.error(`quorate: the handler of missing topics at ${handler} has failed:`, error));
    return 'received';
  }
}
