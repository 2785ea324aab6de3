// Errors as sentences with their cause and their remedy.

const NO_ANSWER = 'No node has answered in time. Check that a quorum of the nodes is running, and that this browser can reach them.';
const NO_QUORUM = 'The cluster has no quorum. Start the nodes that are missing.';
/** These codes have no text that an operator could use. @type {Record<number, string>} */
const SENTENCES = { 503: NO_QUORUM, 506: NO_ANSWER };
/** @type {Record<number, string>} */
const REMEDIES = {
  301: 'It may have been removed meanwhile.',
  306: 'Somebody has changed it meanwhile. Check its present state, and try again.',
  309: 'For example, ?a/b// selects the branch a/b.',
  401: 'Ask an administrator for a role with this permission.',
  404: 'Somebody has changed the rules meanwhile. Check their present state, and try again.',
  502: 'Wait a moment, and try again.',
  504: 'Wait until the node has caught up.',
};
/** A call that has failed with one of these codes may succeed when it is repeated. */
export const PASSING = [106, 502, 503, 504, 505, 506, 507, 508, 509];

/** @param {unknown} error */
export function sentence(error) {
  const { code = 0, name, message = String(error) } = /** @type {Partial<Failure>} */ (error);
  if (code in SENTENCES) return SENTENCES[code];
  if (name === 'Unreachable') return NO_ANSWER;
  if (!code) return message;
  const cause = message.replace(` (${code})`, '').replace(/^[a-z](?=[a-z]* )/, (letter) => letter.toUpperCase()).replace(/\.$/, '');
  return `${cause} (error ${code}). ${REMEDIES[code] ?? ''}`.trim();
}
