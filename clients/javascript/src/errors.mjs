// Errors, and which of them end a session.

/** 202, 223: another connection serves the session. */
export const TRANSIENT = [106, 202, 216, 220, 223, 502, 503, 504, 505, 506, 507, 508, 509, 599];
/** The session is over, if a node of its own lineage says so. */
export const ENDED = [201, 206, 222];

/** @type {Record<number, string>} */
const NAMES = {
  201: 'NoSuchSession', 213: 'InvalidSessionChange', 214: 'InvalidFilter', 221: 'ClosedByController', 222: 'Expired',
  225: 'CredentialsExpired', 301: 'NoSuchTopic', 302: 'ExistsMismatch', 303: 'InvalidPath', 305: 'IncompatibleValue',
  306: 'UnsatisfiedConstraint', 308: 'ValueTooLarge', 309: 'InvalidSelector', 312: 'HistoryPurged',
  313: 'ExclusiveWriter', 314: 'OverlappingWriter', 324: 'QuotaExceeded', 325: 'InvalidTransaction',
  310: 'InvalidConstraint', 318: 'NotTimeSeries', 319: 'NoSuchEvent', 320: 'EventTooEarly', 326: 'KeyReused',
  327: 'InvalidKey', 328: 'TooManyKeys', 329: 'InvalidPatch', 330: 'PatchFailed', 401: 'PermissionDenied',
  402: 'BadCredentials', 403: 'AnonymousRefused', 408: 'TokenExpired', 409: 'CredentialsRevoked', 506: 'Deadline',
  601: 'HandlerExists', 602: 'NoHandler', 603: 'RequestLost', 604: 'RequestTimeout', 605: 'RequestRejected',
  606: 'NoRequestStream', 607: 'HandlerBusy', 608: 'IncompatibleType', 609: 'NotConnected',
  732: 'NoSuchQueue', 733: 'QueueFull', 736: 'StaleReceipt', 737: 'InvalidReceipt', 738: 'InvalidDelay',
};

/** `code` is a number of `docs/reference/errors.md`, or 0 if no node has sent it. */
export class QuorateError extends Error {
  /** @param {number} code @param {string} [text] */
  constructor(code, text, name = NAMES[code] ?? 'QuorateError') {
    super(text || `${name} (${code})`);
    this.name = name;
    this.code = code;
  }
}

/** A handler throws this to tell the sender why it refuses. The text of any other error stays in the handler's process. */
export class Rejection extends Error {
  name = 'Rejection';
}

/** The refusals that concern the path of a call. */
const ABOUT_PATH = [301, 302, 305, 306, 308, 313, 318, 319, 401, 602];

/**
 * Adds the path to a refusal that lacks it, and the remedy for its code.
 * @type {<T>(path: string, call: Promise<T>, remedies?: Record<number, string>) => Promise<T>}
 */
export const about = (path, call, remedies = {}) =>
  call.catch((error) => {
    if (!(error instanceof QuorateError) || !(ABOUT_PATH.includes(error.code) || error.code in remedies)) throw error;
    const named = error.message.split(/[\s"'`:;,]+/).includes(path) ? error.message : `${path}: ${error.message}`;
    const text = error.code in remedies ? `${named}; ${remedies[error.code]}` : named;
    throw Object.assign(new QuorateError(error.code, text), { ...error, path });
  });

/** @param {Wire.Refusal} refusal */
export const errorOf = ({ code, text, step, path }) => Object.assign(new QuorateError(code, text), step && { step, path });

export const closed = () => new QuorateError(0, 'the session is closed', 'Closed');

export const userChanged = () => new QuorateError(0, 'the new credentials belong to another user', 'UserChanged');

/** The error of a write that got no answer. @param {Api.Error} cause @param {boolean} outcomeUnknown */
export function unanswered({ code, message, name }, outcomeUnknown) {
  const text = `${message}; the command ${outcomeUnknown ? 'may have been' : 'was not'} applied`;
  return Object.assign(new QuorateError(code, text, name), { outcomeUnknown });
}

/** @param {unknown} error */
export const throwLater = (error) =>
  queueMicrotask(() => {
    throw error;
  });

const REASON_LETTERS_MAX = 1_024;

/** What was thrown, as a text that a node can read: short, and without half characters. @param {unknown} error */
export function reasonOf(error) {
  try {
    const text = String(error instanceof Error ? error.message : error);
    return text.slice(0, REASON_LETTERS_MAX).replace(/\p{Cs}/gu, '\ufffd');
  } catch {
    return 'the reason cannot be converted to a text';
  }
}
