// Converts the steps of a transaction to a command.

import { QuorateError } from '../errors.mjs';
import { encode, typeOf } from '../values.mjs';
import { constraintOf } from './conditions.mjs';

const STEPS_MAX = 256;
const CONDITIONS = ['ifVersion', 'ifMissing', 'ifValue', 'condition', 'lock'];
const STEP_FIELDS = { set: ['value', 'create', 'properties'], publish: ['value', 'headers'], remove: [], check: [] };

/** @param {Api.Step[]} steps @param {boolean} jsonText */
export function transactionOf(steps, jsonText) {
  if (steps.length > STEPS_MAX) throw new QuorateError(325, `a transaction can have at most ${STEPS_MAX} steps`);
  return { transact: { steps: steps.map((step, at) => stepOf(step, at, jsonText)) } };
}

/** @param {Own.Step} step @param {number} at @param {boolean} jsonText */
function stepOf(step, at, jsonText) {
  const kind = 'set' in step ? 'set' : 'remove' in step ? 'remove' : 'publish' in step ? 'publish' : 'check';
  const { [kind]: path, value, type = typeOf(value ?? step.ifValue), create = true, properties } = step;
  /** @param {string} text */
  const invalid = (text) => Object.assign(new QuorateError(325, `step ${at + 1}: ${text}`), { step: at + 1, path });
  if ('done' in step) {
    if (typeof step.done !== 'string' || Object.keys(step).length > 1) throw invalid('done needs the receipt of a job, and no other field');
    return { path: step.done, action: 'done' };
  }
  if (typeof path !== 'string') throw invalid('a path is needed in check, set, publish or remove');
  // A misspelt condition must not be ignored.
  const fields = [kind, 'type', ...CONDITIONS, ...STEP_FIELDS[kind]];
  for (const field in step) if (!fields.includes(field)) throw invalid(`${kind} has no field ${field}`);
  if ('lock' in step && !step.lock) throw invalid('the lock was not acquired');
  if (![true, undefined].includes(step.ifMissing)) throw invalid('ifMissing can only be true; to require an existing topic, use ifVersion or create: false');
  const constraint = constraintOf(step, { path, type, jsonText });
  if (kind === 'check' && constraint.length === 0) throw invalid('check needs a condition');
  if (kind === 'check' || kind === 'remove') return { path, constraint, action: kind };
  if (value === undefined) throw invalid(`${kind} needs a value`);
  if (kind === 'publish') return { path, constraint, action: { publish: { value: encode(type, value, path, jsonText), headers: step.headers } } };
  if (typeof create !== 'boolean') throw invalid('create must be true or false');
  // Unlike `set`, a step requires an existing topic to have the properties that it names.
  const creation = create && (properties ? { specification: { type, properties } } : { add: {} });
  return { path, constraint, action: { set: { ...creation, value: encode(type, value, path, jsonText) } } };
}
