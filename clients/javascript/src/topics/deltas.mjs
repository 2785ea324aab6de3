// Deltas: a value that is sent as ranges of the topic's previous value, and literals between them.

import { fromBase64, joined, toBase64, utf8Decoder, utf8Encoder } from '../binary.mjs';

/** A base has at least 128 bytes, and a UTF-16 code unit takes at most three. */
const BASE_LENGTH_MIN = 43;
const VALUE_KEY = ',"v":';

/** @param {Own.Content} content */
const bytesOfText = (content) => (typeof content === 'string' ? utf8Encoder.encode(content) : content);
/** @param {Own.Content} content */
const bytesOfBinary = (content) => (typeof content === 'string' ? fromBase64(content) : content);

/** The JSON text of an event's value, which the rest of its line may follow. @param {Wire.Value} line */
const valueText = ({ text, bytes }) => bytes ?? text.slice(text.indexOf(VALUE_KEY) + VALUE_KEY.length);

/** @param {Wire.Value} line */
export const valueTextBytes = (line) => bytesOfText(valueText(line));

/**
 * What the next delta may refer to: a binary value itself, or else its JSON text.
 * @param {Wire.Value} line @param {Api.TopicType} type @returns {Own.Content | undefined}
 */
export function baseOf(line, type) {
  const content = type === 'binary' ? /** @type {Own.Content | null} */ (line.v) : valueText(line);
  if (!content || content.length < BASE_LENGTH_MIN) return undefined;
  // The program may change the array that it receives.
  if (typeof content !== 'string') return type === 'binary' ? content.slice() : content;
  // The concatenation makes a copy. A mere substring would keep the whole message in memory.
  return type === 'binary' ? content : ` ${content}`.slice(1);
}

/**
 * The new value, or undefined if the delta does not fit. A base outlasts its connection, so it serves both kinds of delta.
 * @param {Own.Content} base @param {Wire.Delta} delta @param {Own.Topic['introduction']} topic @param {boolean} hasRawValues
 * @returns {Pick<Wire.Value, 'v' | 'bytes'> | undefined}
 */
export function applyDelta(base, delta, { topicType }, hasRawValues) {
  try {
    if (topicType === 'binary' && hasRawValues) return { v: assembled(base, delta, bytesOfBinary) };
    const text = topicType === 'binary' ? `"${typeof base === 'string' ? base : toBase64(base)}"` : base;
    const bytes = assembled(text, delta, bytesOfText);
    return { v: JSON.parse(utf8Decoder.decode(bytes)), bytes };
  } catch {
    return undefined;
  }
}

/** @param {Own.Content} base @param {Wire.Delta} delta @param {(content: Own.Content) => Uint8Array} bytesOf */
function assembled(base, delta, bytesOf) {
  const bytes = bytesOf(base);
  return joined(delta.map((part) => {
    if (!Array.isArray(part)) return bytesOf(part);
    if (part[0] + part[1] > bytes.length) throw new RangeError('the delta exceeds its base');
    return bytes.subarray(part[0], part[0] + part[1]);
  }));
}
