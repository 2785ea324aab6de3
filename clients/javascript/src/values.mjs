// Values and messages in the JSON of the protocol.

import { RawValue, binaryOf, fromBase64, lengthOf, serialized } from './binary.mjs';
import { QuorateError } from './errors.mjs';

export const MESSAGE_BYTES_MAX = 2_000_000;
export const VALUE_BYTES_MAX = 1024 * 1024;

/** A node would end the session for a longer message. Raw values count as base64, which the next node may need. @param {Own.Line} line */
export function checked(line) {
  const room = MESSAGE_BYTES_MAX - (lengthOf(line.raws) * 4) / 3;
  if (line.text.length > room / 3 && new Blob([line.text]).size > room) throw new QuorateError(308);
  return line;
}

/** A whole JSON value, to write or to compare with, that may be an integer between 2^53 and 2^63. */
const LARGE_INTEGER = /("value":\{"json":|"pointer":"","operator":"is","value":)(-?\d{16,19})(?=\})/g;

/** @param {object} command */
export function lineOf(command) {
  const line = serialized(command);
  // JSON.stringify ends such an integer with zeros, which an int64 topic would store as another number.
  line.text = line.text.replace(LARGE_INTEGER, (_, start, digits) => `${start}${BigInt(Number(digits))}`);
  if (isOversized(valueIn(command), line)) throw new QuorateError(308);
  // JSON.stringify drops the sign of zero, which `encode` has made a text.
  line.text = line.text.replace(/^((?:\{"once":\{"command":)?\{"\w+":\{"value":\{"double":)"-0"/, '$1-0.0');
  return checked(line);
}

/** @param {object} command @returns {any} */
function valueIn(command) {
  const { command: wrapped, value } = Object(Object.values(command)[0]);
  return wrapped ? valueIn(wrapped) : value;
}

/** Nodes report an oversized value only as undecodable. @param {any} typed @param {Own.Line} line the line that has the value */
export function isOversized(typed, line) {
  if (typed?.binary instanceof RawValue) return typed.binary.bytes.length > VALUE_BYTES_MAX;
  if (line.text.length <= VALUE_BYTES_MAX / 3) return false;
  if (typed?.binary) return Math.floor((typed.binary.replace(/==?$/, '').length * 3) / 4) > VALUE_BYTES_MAX;
  return new Blob([typed?.string ?? typed?.json_text ?? JSON.stringify(typed?.json ?? null)]).size > VALUE_BYTES_MAX;
}

/** `JSON.stringify` would turn these into `{}`, or lose their bytes. */
const NOT_JSON = [Map, Set, Promise, Error, RegExp, ArrayBuffer, Blob];

/** A deeper value may be a cycle. */
const PLAIN_DEPTH_MAX = 32;

/** Whether a value has only the kinds of parts that `JSON.parse` returns. @param {any} value @returns {boolean} */
function isPlainJson(value, depth = 0) {
  if (typeof value !== 'object') return typeof value === 'string' || typeof value === 'boolean' || Number.isFinite(value);
  if (value === null) return true;
  if (depth > PLAIN_DEPTH_MAX || value.toJSON) return false;
  if (!Array.isArray(value) && Object.getPrototypeOf(value) !== Object.prototype) return false;
  for (const part of Array.isArray(value) ? value : Object.values(value)) if (!isPlainJson(part, depth + 1)) return false;
  return true;
}

/** The first part of a value that JSON would drop or replace, in words. @param {unknown} value */
function lostInJson(value) {
  /** @type {string | undefined} */
  let lost;
  JSON.stringify(value, /** @this {Record<string, unknown>} */ function (key, part) {
    if (typeof part === 'number' && !Number.isFinite(part)) lost ??= String(part);
    else if (['function', 'symbol', 'bigint'].includes(typeof part)) lost ??= `a ${typeof part}`;
    else if (part === undefined && Array.isArray(this)) lost ??= 'undefined in an array';
    else if (part === null && this[key] instanceof Date) lost ??= 'an invalid Date';
    else if (typeof part === 'object' && (ArrayBuffer.isView(part) || NOT_JSON.some((kind) => part instanceof kind))) lost ??= part.constructor.name;
    return lost ? undefined : part;
  });
  return lost;
}

/** What each type needs instead of a value that does not fit it. @type {Record<Api.TopicType, (value: any) => string | false | undefined>} */
const MISFITS = {
  json(value) {
    const lost = !isPlainJson(value) && lostInJson(value);
    return lost && `JSON cannot hold ${lost}; convert it first`;
  },
  string: (value) => (typeof value !== 'string' || /\p{Cs}/u.test(value)) && 'pass a string of whole characters',
  int64: (value) => !Number.isSafeInteger(value) && !(typeof value === 'bigint' && BigInt.asIntN(64, value) === value) &&
    'pass a safe integer, or a bigint of at most 64 bits',
  double: (value) => typeof value !== 'number' && 'pass a number',
  binary: (value) => typeOf(value) !== 'binary' && 'pass a Uint8Array, for example from a TextEncoder',
};

/**
 * Throws unless the value fits the type.
 * @param {Api.TopicType} type @param {unknown} value @param {string} path @param {boolean} [jsonText] @returns {Wire.Typed}
 */
export function encode(type, value, path, jsonText) {
  if (!Object.hasOwn(MISFITS, type)) throw new TypeError(`${path}: "${type}" is no type; the types are ${Object.keys(MISFITS).join(', ')}`);
  if (value === undefined) throw new TypeError(`${path}: the value is undefined; pass null if that is meant`);
  if (value === null) return { [type]: null };
  if (jsonText && type === 'json') {
    if (MISFITS.string(value)) throw new TypeError(`${path}: with the option jsonText, a value of the type json is its text; pass a string of JSON`);
    return { json_text: value };
  }
  const remedy = MISFITS[type](value);
  if (remedy) throw new TypeError(`${path}: the value does not fit the type ${type}: ${remedy}`);
  if (type === 'binary') {
    const view = /** @type {ArrayBuffer & Partial<DataView>} */ (value);
    return { binary: binaryOf(new Uint8Array(view.buffer ?? view, view.byteOffset ?? 0, view.byteLength)) };
  }
  if (type === 'int64') return { int64: Number.isSafeInteger(Number(value)) ? Number(value) : String(value) };
  if (type === 'double' && Object.is(value, -0)) return { double: '-0' };
  if (type === 'double' && !Number.isFinite(value)) return { double: String(value) };
  return type === 'json' ? { json: value } : { [type]: value };
}

/** @param {unknown} value */
export function typeOf(value) {
  if (value instanceof ArrayBuffer || ArrayBuffer.isView(value)) return 'binary';
  return typeof value === 'bigint' ? 'int64' : 'json';
}

/** @param {Api.TopicType} type @param {unknown} value */
export function decode(type, value) {
  if (typeof value !== 'string') return value;
  if (type === 'int64') return BigInt(value);
  if (type === 'double') return Number(value);
  if (type === 'binary') return fromBase64(value);
  return value;
}

/** A value with its type, as requests and replies have it. @param {Wire.Typed} typed */
export function untyped(typed) {
  const [type] = /** @type {Api.TopicType[]} */ (Object.keys(typed));
  return { type, value: decode(type, typed[type]) };
}
