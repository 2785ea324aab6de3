// The credentials of a hello, and the check that automatic logins keep the user.

import { QuorateError, TRANSIENT, userChanged } from '../errors.mjs';
import { credentialsOf } from './credentials.mjs';

/** A node waits only a few seconds for a hello. */
const CALLBACK_MS = 5_000;
/** So many tickets of a callback may be called invalid before that is final. */
const INVALID_TICKETS_MAX = 3;

export class Login {
  /** The callback's ticket may be used up, or its token may have expired. */
  isStale = false;
  /** How long after the session's start its credentials expire. */
  lifetimeMs = 0;
  #invalidTickets = 0;
  /** @type {string | undefined} */
  #principal;

  /** @param {Api.Options} source @param {Wire.Credentials} [credentials] */
  constructor(source, credentials) {
    this.source = source;
    this.credentials = credentials;
  }

  /** A ticket is valid only once. */
  get isRepeatable() {
    return !this.source.ticket || typeof this.source.ticket === 'function';
  }

  /** Prepares for the hello of another session. */
  expire() {
    this.isStale = true;
    this.#invalidTickets = 0;
  }

  async refresh() {
    this.credentials = await credentialsOf(this.source, CALLBACK_MS).catch((error) => {
      throw new QuorateError(0, `the ${this.source.ticket ? 'ticket' : 'token'} callback has failed: ${error?.message}`);
    });
    this.isStale = false;
  }

  /**
   * Notes why a new session was refused, and returns whether further attempts are pointless.
   * @param {number} code @param {boolean} isRenewing
   */
  refused(code, isRenewing) {
    const { ticket, token } = this.source;
    if (typeof ticket === 'function') {
      this.isStale = [0, 402, 504].includes(code);
      if (code === 402 && ++this.#invalidTickets < INVALID_TICKETS_MAX) return false;
    } else if (code === 408 && isRenewing && typeof token === 'function') {
      this.isStale = true;
      return false;
    }
    return code !== 0 && !TRANSIENT.includes(code);
  }

  /** Notes the result of a login. Returns an error unless the principal is the first one. @param {Wire.SessionInfo | Api.SessionInfo} info */
  confirm({ principal = '', properties: { $ExpiryTime, $StartTime } = {} }) {
    this.lifetimeMs = $ExpiryTime ? Number($ExpiryTime) - Number($StartTime) : Infinity;
    this.#principal ??= principal;
    return principal === this.#principal ? undefined : userChanged();
  }
}
