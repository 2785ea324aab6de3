// The option `jsonText`: values of the type json as their text, because parsing rounds numbers and reorders members.

import { utf8Decoder, utf8Encoder } from './binary.mjs';
import { QuorateError } from './errors.mjs';

const [QUOTE, BACKSLASH, COMMA, OPEN_ARRAY, CLOSE_ARRAY, OPEN_OBJECT, CLOSE_OBJECT] = utf8Encoder.encode('"\\,[]{}');

/** The text of the JSON value with which the bytes begin. The rest of an event's line may follow it. @param {Uint8Array} bytes */
export function leadingJson(bytes) {
  let [end, depth, isInString] = [0, 0, false];
  for (; end < bytes.length; end += 1) {
    const byte = bytes[end];
    if (byte === QUOTE) isInString = !isInString;
    else if (isInString) end += Number(byte === BACKSLASH);
    else if (depth === 0 && (byte === COMMA || byte === CLOSE_OBJECT)) break;
    else if (byte === OPEN_ARRAY || byte === OPEN_OBJECT) depth += 1;
    else if (byte === CLOSE_ARRAY || byte === CLOSE_OBJECT) depth -= 1;
  }
  return utf8Decoder.decode(bytes.subarray(0, end));
}

const tooOld = () => new QuorateError(514, 'this node is too old to send JSON values as exact text; upgrade it, or connect to an upgraded node');

/** A request or a reply with its JSON as text. Throws if the node has sent it parsed. @param {Wire.Typed} typed @returns {Wire.Typed} */
export function typedAsText(typed) {
  if ('json' in typed) throw tooOld();
  return 'json_text' in typed ? { json: typed.json_text ?? 'null' } : typed;
}

/** @param {{ type: string }} owner the part of an answer that names the type of the items @param {{ value?: unknown, removed?: boolean }[]} items */
function takeTexts(owner, items) {
  const valued = items.filter(({ value, removed }) => value !== undefined && !removed);
  if (owner.type === 'json' && valued.length > 0) throw tooOld();
  if (owner.type !== 'json_text') return;
  owner.type = 'json';
  for (const item of valued) item.value ??= 'null';
}

/** Gives the texts in an answer the type json, in place. Throws if the node has sent a JSON value parsed. @param {any} answer */
export function answerAsText(answer) {
  const { rows, jobs, listed_jobs: listed, history, time_series: series, response } = answer;
  for (const item of rows?.rows ?? jobs ?? listed ?? []) takeTexts(item, [item]);
  if (history) takeTexts(history, history.values);
  if (series) takeTexts(series, series.events);
  if (response) answer.response = typedAsText(response);
}
