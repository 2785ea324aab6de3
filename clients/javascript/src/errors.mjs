// Errors, and which of them end a session.

/** 202, 223: another connection serves the session. */
export const TRANSIENT = [106, 202, 216, 220, 223, 502, 503, 504, 505, 506, 507, 508, 509, 599];
/** The session is over, if a node of its own lineage says so. */
export const ENDED = [201, 206, 222];

/** @type {Record<number, string>} */
const NAMES = {
  201: 'NoSuchSession', 221: 'ClosedByController', 222: 'Expired', 225: 'CredentialsExpired', 301: 'NoSuchTopic',
  302: 'ExistsMismatch', 303: 'InvalidPath', 305: 'IncompatibleValue', 306: 'UnsatisfiedConstraint',
  308: 'ValueTooLarge', 309: 'InvalidSelector', 313: 'ExclusiveWriter', 401: 'PermissionDenied',
  402: 'BadCredentials', 403: 'AnonymousRefused', 506: 'Deadline', 603: 'RequestLost',
};

/** `code` is a number of `docs/errors.md`, or 0 if no node has sent it. */
export class QuorateError extends Error {
  /** @param {number} code @param {string} [text] */
  constructor(code, text, name = NAMES[code] ?? 'QuorateError') {
    super(text || `${name} (${code})`);
    this.name = name;
    this.code = code;
  }
}

export const closed = () => new QuorateError(0, 'the session is closed', 'Closed');

/** @param {unknown} error */
export const throwLater = (error) =>
  queueMicrotask(() => {
    throw error;
  });
