// Converts the conditions of a write to a constraint, which lists its nodes in prefix order.

import { QuorateError } from '../errors.mjs';
import { encode } from '../values.mjs';

const OPERATORS = ['is', 'equal', 'notEqual', 'greater', 'greaterOrEqual', 'less', 'lessOrEqual'];

/**
 * `fetch` reports a topic without a value as undefined, which must not turn a condition off.
 * @param {Api.StepConditions} given @param {Own.Subject} subject
 */
export function constraintOf(given, subject) {
  const { ifVersion: version, ifValue: value, lock, condition } = given;
  /** @type {Api.Condition[]} */
  const all = [];
  if ('ifVersion' in given) all.push(version ? { version } : { noValue: true });
  if (given.ifMissing) all.push({ missing: true });
  if ('ifValue' in given) all.push(value === undefined || (value === null && subject.type !== 'json') ? { noValue: true } : { is: value });
  if ('lock' in given) all.push({ lock });
  if ('condition' in given) {
    if (!condition) throw new TypeError(`${subject.path}: the condition is ${condition}; leave the option out to write unconditionally`);
    all.push(condition);
  }
  return all.length > 0 ? nodesOf({ all }, subject) : [];
}

/** @param {Api.Condition} condition @param {Own.Subject} subject @returns {unknown[]} */
function nodesOf(condition, subject) {
  const { pointer, ...tests } = Object(condition);
  return combined('and', Object.entries(tests).map(([name, operand]) => testOf(name, operand, pointer, subject)));
}

/** @param {'and' | 'or'} operator @param {unknown[][]} operands */
function combined(operator, operands) {
  if (operands.length === 0) throw new QuorateError(310, 'a condition cannot be empty');
  return operands.length === 1 ? operands[0] : [{ [operator]: { count: operands.length } }, ...operands.flat()];
}

/** @param {string} name @param {any} operand @param {string | undefined} pointer @param {Own.Subject} subject */
function testOf(name, operand, pointer, subject) {
  const { path, type, jsonText } = subject;
  if (name === 'lock' && typeof operand?.sequence !== 'string') {
    throw new TypeError(`${path}: the lock was not acquired; await lock(), and check the result of tryLock()`);
  }
  if (OPERATORS.includes(name) && operand !== undefined) {
    const operator = name.replace(/[A-Z]/g, (letter) => `_${letter.toLowerCase()}`);
    // A `json` node compares only within JSON topics, and the topic may have another type than the value.
    // Only a `value` node takes JSON as text.
    if (pointer === undefined && (type !== 'json' || name !== 'is' || jsonText)) {
      return [{ value: { operator, value: encode(type, operand, path, jsonText) } }];
    }
    return [{ json: { conditions: [{ pointer: pointer ?? '', operator, value: encode('json', operand, path).json }] } }];
  }
  if (name === 'missing' && operand === true) return [pointer === undefined ? 'no_topic' : { json: { conditions: [{ pointer }] } }];
  if (pointer === undefined && operand) {
    if (name === 'noValue') return ['no_value'];
    if (name === 'version') return [{ version: { version: operand } }];
    if (name === 'lock') return [{ locked: { name: operand.name, sequence: operand.sequence } }];
    if ((name === 'all' || name === 'any') && Array.isArray(operand)) {
      return combined(name === 'all' ? 'and' : 'or', operand.map((part) => nodesOf(part, subject)));
    }
  }
  throw new QuorateError(310, `the condition "${name}" is unknown or has an invalid operand`);
}
