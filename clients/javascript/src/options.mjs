// The options of each call. An unknown one draws a warning, not an error, because released programs may pass any.

const LOGIN_OPTIONS = ['principal', 'password', 'token', 'ticket'];
const TIME_OPTIONS = ['timeout', 'connectTimeout', 'reconnectTimeout', 'silenceTimeout', 'heartbeat'];
const READ_OPTIONS = ['level', 'atLeast', 'timeout'];
const WRITE_OPTIONS = ['idempotencyKey', 'timeout'];

const OPTIONS = {
  connect: [...LOGIN_OPTIONS, ...TIME_OPTIONS, 'properties', 'renewSession', 'WebSocket'],
  reauthenticate: LOGIN_OPTIONS,
  select: ['scope', 'select', 'timeout'],
  set: [...WRITE_OPTIONS, 'type', 'create', 'properties', 'ifVersion', 'ifMissing', 'ifValue', 'condition', 'lock'],
  publish: [...WRITE_OPTIONS, 'type', 'headers'],
  append: [...WRITE_OPTIONS, 'type', 'time'],
  edit: [...WRITE_OPTIONS, 'type'],
  transact: WRITE_OPTIONS,
  add: ['type', 'properties', 'timeout'],
  remove: ['timeout'],
  command: ['timeout'],
  read: READ_OPTIONS,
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
};

const WARNINGS_MAX = 100;
/** @type {Set<string>} */
const warnings = new Set();

/**
 * Warns once about each unknown option, and returns the options.
 * @type {<T extends object | undefined>(call: keyof typeof OPTIONS, options: T) => T}
 */
export function vetted(call, options) {
  for (const name in options) {
    if (OPTIONS[call].includes(name)) continue;
    const advice = name === 'transient' ? '; use publish() to send a value without storing it' : '';
    const warning = `quorate: ${call}() ignores the unknown option "${name}"${advice}`;
    if (warnings.has(warning) || warnings.size >= WARNINGS_MAX) continue;
    warnings.add(warning);
    console.warn(warning);
  }
  return options;
}
