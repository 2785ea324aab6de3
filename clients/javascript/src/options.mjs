// The options of each call. An unknown one is an error, because ignoring a misspelt condition would make a write unconditional.

const LOGIN_OPTIONS = ['principal', 'password', 'token', 'ticket'];
const TIME_OPTIONS = ['timeout', 'connectTimeout', 'reconnectTimeout', 'silenceTimeout', 'heartbeat'];
const READ_OPTIONS = ['level', 'atLeast', 'timeout'];
const WRITE_OPTIONS = ['idempotencyKey', 'timeout'];
const CONDITION_OPTIONS = ['ifVersion', 'ifValue', 'condition', 'lock'];

const OPTIONS = {
  connect: [...LOGIN_OPTIONS, ...TIME_OPTIONS, 'properties', 'renewSession', 'jsonText', 'WebSocket'],
  reauthenticate: LOGIN_OPTIONS,
  select: ['scope', 'select', 'timeout'],
  set: [...WRITE_OPTIONS, ...CONDITION_OPTIONS, 'type', 'create', 'properties', 'ifMissing'],
  patch: [...WRITE_OPTIONS, ...CONDITION_OPTIONS],
  publish: [...WRITE_OPTIONS, 'type', 'headers'],
  append: [...WRITE_OPTIONS, 'type', 'time'],
  edit: [...WRITE_OPTIONS, 'type'],
  transact: WRITE_OPTIONS,
  add: ['type', 'properties', 'timeout'],
  remove: ['timeout'],
  command: ['timeout'],
  setWill: ['type', 'delay', 'timeout'],
  clearWill: ['timeout'],
  read: READ_OPTIONS,
  get: READ_OPTIONS,
  fetch: [...READ_OPTIONS, 'values', 'limit', 'after'],
  history: [...READ_OPTIONS, 'from', 'newestFirst', 'limit'],
  series: [...READ_OPTIONS, 'limit', 'before', 'after', 'from', 'to', 'edits'],
  watchSeries: ['last', 'keep', 'failed'],
  request: ['type', 'timeout', 'session', 'spread'],
  requestAll: ['type', 'timeout'],
  handleRequests: ['type', 'replyType', 'properties'],
  handleSessionRequests: ['type', 'replyType'],
  handleMissingTopics: ['properties'],
  takeJobs: ['max', 'wait'],
  work: ['concurrency', 'signal'],
  lock: ['scope', 'signal'],
  tryLock: ['scope'],
  watchSessions: ['signal'],
  changeSessions: ['set', 'remove', 'addRoles', 'removeRoles'],
  selectFor: ['scope'],
  allow: ['principal', 'roles', 'properties', 'validFor'],
};

/** @param {string} name @param {unknown} value @returns {string | undefined} what the value should be instead */
function expectedOf(name, value) {
  if ([...TIME_OPTIONS, 'delay'].includes(name) && !(typeof value === 'number' && value >= 0)) return 'a number of milliseconds';
  if (['create', 'ifMissing', 'renewSession', 'jsonText'].includes(name) && typeof value !== 'boolean') return 'true or false';
  if (name === 'time' && !Number.isFinite(value?.valueOf())) return 'a valid Date, or milliseconds since 1970';
  return undefined;
}

/**
 * Returns the options, unless one is unknown or of the wrong kind.
 * @type {<T extends object | undefined>(call: keyof typeof OPTIONS, options: T) => T}
 */
export function vetted(call, options) {
  if (options === undefined) return options;
  if (typeof options !== 'object' || !options || 'then' in options) throw new TypeError(`the options of ${call} must be an object`);
  for (const name in options) {
    if (!OPTIONS[call].includes(name)) {
      const advice = name === 'transient' ? 'use publish() to send a value without storing it' : `its options are ${OPTIONS[call].join(', ')}`;
      throw new TypeError(`${call} has no option "${name}"; ${advice}`);
    }
    const value = Object(options)[name];
    const expected = value !== undefined && expectedOf(name, value);
    if (expected) throw new TypeError(`the option "${name}" of ${call} must be ${expected}`);
  }
  return options;
}
