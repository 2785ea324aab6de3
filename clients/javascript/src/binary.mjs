// Binary values on the wire: as base64, or raw within a line. See `docs/reference/json-protocol.md`.

/** The feature of a hello and of a welcome. */
export const RAW_VALUES = 4096;
/** A raw value is this byte, which UTF-8 never has, its length in four bytes, and its content. */
export const RAW_START = 0xff;
const RAW_BYTES_MIN = 1024;
/** Takes the place of a raw value in the text of a line. It is random and never sent, so that no user's text contains it. */
export const RAW_MARK = `raw${crypto.getRandomValues(new Uint32Array(4)).join('-')}:`;
const QUOTED_MARK = `"${RAW_MARK}"`;
/** A call takes only so many arguments. */
const LETTERS_PER_CALL = 8192;

export const utf8Encoder = new TextEncoder();
export const utf8Decoder = new TextDecoder();

/** @param {Uint8Array} bytes */
export function toBase64(bytes) {
  if (globalThis.Buffer) return Buffer.from(bytes.buffer, bytes.byteOffset, bytes.length).toString('base64');
  let letters = '';
  for (let at = 0; at < bytes.length; at += LETTERS_PER_CALL) {
    letters += Reflect.apply(String.fromCharCode, undefined, bytes.subarray(at, at + LETTERS_PER_CALL));
  }
  return btoa(letters);
}

/** @param {string} text */
export function fromBase64(text) {
  // A small Buffer shares its memory with others, so the program gets a copy.
  if (globalThis.Buffer) return new Uint8Array(Buffer.from(text, 'base64'));
  const letters = atob(text);
  const bytes = new Uint8Array(letters.length);
  for (let at = 0; at < bytes.length; at += 1) bytes[at] = letters.charCodeAt(at);
  return bytes;
}

/** @param {Uint8Array[]} parts */
export const lengthOf = (parts) => parts.reduce((sum, part) => sum + part.length, 0);

/** Copies the parts, one after the other. @param {Uint8Array[]} parts @param {Uint8Array} bytes */
export function joined(parts, bytes = new Uint8Array(lengthOf(parts))) {
  let offset = 0;
  for (const part of parts) {
    bytes.set(part, offset);
    offset += part.length;
  }
  return bytes;
}

/** The raw values that `serialized` has met so far. @type {Uint8Array[]} */
const rawsMet = [];

/** A large value in a message. Each connection decides how it travels. */
export class RawValue {
  /** @param {Uint8Array} bytes */
  constructor(bytes) {
    // The program may change its array before the value is sent, or sent again.
    this.bytes = bytes.slice();
  }

  toJSON() {
    rawsMet.push(this.bytes);
    return RAW_MARK;
  }
}

/** @param {Uint8Array} bytes */
export const binaryOf = (bytes) => (bytes.length < RAW_BYTES_MIN ? toBase64(bytes) : new RawValue(bytes));

/** The JSON of a message, with a mark for each raw value. @param {object} message @returns {Own.Line} */
export function serialized(message) {
  // A `toJSON` of the program may make another call.
  const start = rawsMet.length;
  try {
    return { text: JSON.stringify(message), raws: rawsMet.slice(start) };
  } finally {
    if (rawsMet.length > start) rawsMet.length = start;
  }
}

/** The text of a line for a node that takes no raw values. @param {Own.Line} line */
export function base64Line({ text, raws }) {
  let count = 0;
  return raws.length === 0 ? text : text.replaceAll(RAW_MARK, () => toBase64(raws[count++]));
}

/** The parts of a binary message. @param {Own.Line} line */
export function rawParts({ text, raws }) {
  return text.split(QUOTED_MARK).flatMap((piece, at) => {
    if (at === raws.length) return [utf8Encoder.encode(piece)];
    const { length } = raws[at];
    return [utf8Encoder.encode(piece), Uint8Array.of(RAW_START, length >> 24, length >> 16, length >> 8, length), raws[at]];
  });
}

/** Replaces the raw values of an answer by base64, in place. @param {any} answer @returns {any} */
export function base64Answer(answer) {
  if (answer instanceof Uint8Array) return toBase64(answer);
  if (answer && typeof answer === 'object') for (const key of Object.keys(answer)) answer[key] = base64Answer(answer[key]);
  return answer;
}
