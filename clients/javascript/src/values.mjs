// Values and messages in the JSON of the protocol.

import { QuorateError } from './errors.mjs';

const MESSAGE_BYTES_MAX = 2_000_000;
export const VALUE_BYTES_MAX = 1024 * 1024;

/** A node would end the session for a longer message. @param {string} text */
export function checked(text) {
  if (text.length > MESSAGE_BYTES_MAX / 3 && new Blob([text]).size > MESSAGE_BYTES_MAX) throw new QuorateError(308);
  return text;
}

/** A whole JSON value, to write or to compare with, that may be an integer between 2^53 and 2^63. */
const LARGE_INTEGER = /("value":\{"json":|"pointer":"","operator":"is","value":)(-?\d{16,19})(?=\})/g;

/** @param {object} command */
export function lineOf(command) {
  // JSON.stringify ends such an integer with zeros, which an int64 topic would store as another number.
  const text = JSON.stringify(command).replace(LARGE_INTEGER, (_, start, digits) => `${start}${BigInt(Number(digits))}`);
  if (text.length > VALUE_BYTES_MAX / 3 && valueBytes(command) > VALUE_BYTES_MAX) throw new QuorateError(308);
  // JSON.stringify drops the sign of zero, which `encode` has made a text.
  return checked(text.replace(/^((?:\{"once":\{"command":)?\{"\w+":\{"value":\{"double":)"-0"/, '$1-0.0'));
}

/** The size of a command's value. Nodes report an oversized one only as undecodable. @param {object} command @returns {number} */
function valueBytes(command) {
  const { command: wrapped, value } = Object(Object.values(command)[0]);
  if (wrapped) return valueBytes(wrapped);
  if (value?.binary) return Math.floor((value.binary.replace(/==?$/, '').length * 3) / 4);
  return new Blob([value?.string ?? value?.json_text ?? JSON.stringify(value?.json ?? null)]).size;
}

/** `JSON.stringify` would turn these into `{}`, or lose their bytes. */
const NOT_JSON = [Map, Set, Promise, Error, RegExp, ArrayBuffer, Blob];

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
    const lost = lostInJson(value);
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
    const bytes = new Uint8Array(view.buffer ?? view, view.byteOffset ?? 0, view.byteLength);
    let text = '';
    for (const byte of bytes) text += String.fromCharCode(byte);
    return { binary: btoa(text) };
  }
  if (type === 'int64') return { int64: Number.isSafeInteger(Number(value)) ? Number(value) : String(value) };
  if (type === 'double' && Object.is(value, -0)) return { double: '-0' };
  if (type === 'double' && !Number.isFinite(value)) return { double: String(value) };
  return { [type]: value };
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
  if (type === 'binary') return Uint8Array.from(atob(value), (letter) => letter.charCodeAt(0));
  return value;
}

/** A value with its type, as requests and replies have it. @param {Wire.Typed} typed */
export function untyped(typed) {
  const [[type, value]] = /** @type {[Api.TopicType, unknown][]} */ (Object.entries(typed));
  return { type, value: decode(type, value) };
}
