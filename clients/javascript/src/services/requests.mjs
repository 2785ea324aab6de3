// Sends requests to other clients.

import { QuorateError } from '../errors.mjs';
import { sleep } from '../time.mjs';
import { encode, typeOf, untyped } from '../values.mjs';

/** Unanswered requests, when one is sent to many sessions. */
const SENT_TOGETHER = 32;

/** @type {(reads: Own.Reads, ...given: Own.Given<'request'>) => Own.Result<'request'>} */
export function sendRequest(reads, path, value, options = {}) {
  return sendEncoded(reads, path, encode(options.type ?? typeOf(value), value ?? null, path, reads.jsonText), options);
}

/** @param {Own.Reads} reads @param {string} path @param {Wire.Typed} value @param {Own.Given<'request'>[2]} options */
async function sendEncoded(reads, path, value, { timeout = reads.timeout, session, spread } = {}) {
  const query = { request: { path, value, session, spread } };
  const deadline = performance.now() + timeout;
  const left = () => Math.max(Math.ceil(deadline - performance.now()), 1);
  for (;;) {
    try {
      return untyped(await reads.read(query, { timeout: left() })).value;
    } catch (error) {
      // Only a refusal with `retry_ms` proves that no handler has received the request.
      const { code, retry_ms: pause } = /** @type {Own.Failure} */ (error);
      if (pause === undefined) throw code === 506 ? new QuorateError(604) : error;
      if (pause >= left()) throw error;
      await sleep(pause);
    }
  }
}

/** @type {(reads: Own.Reads, ...given: Own.Given<'requestAll'>) => Own.Result<'requestAll'>} */
export async function sendRequests(reads, filter, path, value, options) {
  // A value that does not fit is the caller's mistake, not an error of each recipient.
  const typed = encode(options?.type ?? typeOf(value), value ?? null, path, reads.jsonText);
  /** @type {{ sessions?: string[] }} */
  const { sessions = [] } = await reads.read({ recipients: { path, filter } });
  /** @type {Awaited<ReturnType<Api.Session['requestAll']>>} */
  const replies = [];
  const waiting = sessions.entries();
  const work = async () => {
    for (const [at, session] of waiting) {
      replies[at] = await sendEncoded(reads, path, typed, { ...options, session }).then(
        (value) => ({ session, value }),
        (error) => ({ session, error }),
      );
    }
  };
  await Promise.all(Array.from({ length: SENT_TOGETHER }, work));
  return replies;
}
