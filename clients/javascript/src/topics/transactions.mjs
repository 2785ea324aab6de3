// Converts the steps of a transaction to a command.

import { QuorateError } from '../errors.mjs';
import { encode, typeOf } from '../values.mjs';

const STEPS_MAX = 256;
const CONDITIONS = ['ifVersion', 'ifMissing', 'ifValue', 'lock'];
const SET_FIELDS = ['value', 'create', 'properties'];

/** @param {Api.Step[]} steps */
export function transactionOf(steps) {
  if (steps.length > STEPS_MAX) throw new QuorateError(325, `a transaction can have at most ${STEPS_MAX} steps`);
  return { transact: { steps: steps.map(stepOf) } };
}

/** @param {Own.Step} step @param {number} at */
function stepOf(step, at) {
  const kind = 'set' in step ? 'set' : 'remove' in step ? 'remove' : 'check';
  const { [kind]: path, value, type = typeOf(value ?? step.ifValue), create = true, properties } = step;
  /** @param {string} text */
  const invalid = (text) => Object.assign(new QuorateError(325, `step ${at + 1}: ${text}`), { step: at + 1, path });
  if (typeof path !== 'string') throw invalid('a path is needed in check, set or remove');
  // A misspelt condition must not be ignored.
  const fields = [kind, 'type', ...CONDITIONS, ...(kind === 'set' ? SET_FIELDS : [])];
  for (const field in step) if (!fields.includes(field)) throw invalid(`${kind} has no field ${field}`);
  if ('lock' in step && !step.lock) throw invalid('the lock was not acquired');
  if (![true, undefined].includes(step.ifMissing)) throw invalid('ifMissing can only be true; to require an existing topic, use ifVersion or create: false');
  const constraint = conditionsOf(step, type);
  if (kind === 'check' && constraint.length === 0) throw invalid('check needs a condition');
  if (kind !== 'set') return { path, constraint, action: kind };
  if (value === undefined) throw invalid('set needs a value');
  const specification = create ? { type, properties } : undefined;
  return { path, constraint, action: { set: { specification, value: encode(type, value) } } };
}

/** `fetch` reports a topic without a value as undefined, which must not turn a condition off. @param {Own.Step} step @param {Api.TopicType} type */
function conditionsOf(step, type) {
  const { ifVersion: version, ifValue: value, lock } = step;
  const nodes = [];
  if ('ifVersion' in step) nodes.push(version ? { version: { version } } : 'no_value');
  if (step.ifMissing) nodes.push('no_topic');
  if ('ifValue' in step) {
    if (value === undefined || (value === null && type !== 'json')) nodes.push('no_value');
    else if (type === 'json') nodes.push({ json: { conditions: [{ pointer: '', operator: 'is', value }] } });
    else nodes.push({ value: { operator: 'is', value: encode(type, value) } });
  }
  if (lock) nodes.push({ locked: { name: lock.name, sequence: lock.sequence } });
  return nodes.length > 1 ? [{ and: { count: nodes.length } }, ...nodes] : nodes;
}
