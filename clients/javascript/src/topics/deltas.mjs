// Text deltas: a value that is sent as ranges of the topic's previous JSON text, and literals between them.

/** A base has at least 128 bytes, and a UTF-16 code unit takes at most three. */
const BASE_LENGTH_MIN = 43;
const VALUE_KEY = ',"v":';
const utf8Encoder = new TextEncoder();
const utf8Decoder = new TextDecoder();

/**
 * The bytes that the next delta may refer to. A substring would keep the whole message in memory.
 * @param {string} line @param {boolean} keepsShort whether the caller needs the bytes of a value that is too short to be a base
 */
export function baseOf(line, keepsShort) {
  const start = line.indexOf(VALUE_KEY) + VALUE_KEY.length;
  return line.length - start < BASE_LENGTH_MIN && !keepsShort ? undefined : utf8Encoder.encode(line.slice(start));
}

/** The new value and its bytes, or undefined if the delta does not fit. @param {Uint8Array} base @param {Wire.Delta} delta */
export function applyDelta(base, delta) {
  if (delta.some((part) => typeof part !== 'string' && part[0] + part[1] > base.length)) return undefined;
  const parts = delta.map((part) => (typeof part === 'string' ? utf8Encoder.encode(part) : base.subarray(part[0], part[0] + part[1])));
  const bytes = new Uint8Array(parts.reduce((sum, part) => sum + part.length, 0));
  let offset = 0;
  for (const part of parts) {
    bytes.set(part, offset);
    offset += part.length;
  }
  try {
    return { v: JSON.parse(utf8Decoder.decode(bytes)), bytes };
  } catch {
    return undefined;
  }
}
