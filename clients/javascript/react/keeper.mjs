// Keeps a session open for a page: connects until a node answers, and closes it when the page is left.

import { QuorateError, connect } from 'quorate';

const PAUSE_MS_MIN = 500;
const PAUSE_MS_MAX = 30_000;

/** @type {Hooks.Kept} */
export const CONNECTING = { state: { status: 'connecting' } };

/** @param {unknown} error @param {Api.Options} options */
function isWorthRepeating(error, { token }) {
  if (!(error instanceof QuorateError)) return false;
  // 106: too many attempts from this address. 408: the callback may have a newer token by then.
  return ['Unreachable', 'NoToken'].includes(error.name) || error.code === 106 || (error.code === 408 && typeof token === 'function');
}

/**
 * Returns a function that closes the session for good.
 * @param {string | string[]} urls @param {() => Api.Options} latest @param {(kept: Hooks.Kept) => void} report
 */
export function keepSession(urls, latest, report) {
  /** @type {(() => void) | undefined} */
  let stop;
  const start = () => (stop ??= run(urls, latest, report));
  const leave = () => {
    stop?.();
    stop = undefined;
  };
  start();
  // Otherwise the session, and its presence, would outlast a closed tab by the reconnect timeout.
  globalThis.addEventListener?.('pagehide', leave);
  globalThis.addEventListener?.('pageshow', start);
  return () => {
    globalThis.removeEventListener?.('pagehide', leave);
    globalThis.removeEventListener?.('pageshow', start);
    leave();
  };
}

/** @type {typeof keepSession} */
function run(urls, latest, report) {
  let isStopped = false;
  let pause = PAUSE_MS_MIN;
  /** @type {Api.Session | undefined} */
  let current;
  // In strict mode, React ends the first effect at once.
  let timer = setTimeout(open);

  /** @param {unknown} [reason] none if the program has closed the session */
  function ended(reason, repeats = false) {
    if (isStopped) return;
    const error = reason === undefined || reason instanceof Error ? reason : new Error(String(reason));
    report({ state: { status: repeats ? 'connecting' : 'closed', error } });
    if (!repeats) return;
    timer = setTimeout(open, (pause * (1 + Math.random())) / 2);
    pause = Math.min(2 * pause, PAUSE_MS_MAX);
  }

  async function open() {
    const options = latest();
    const kind = options.ticket ? 'ticket' : 'token';
    let isCalling = false;
    // The callback of the newest render, which may close over newer state.
    const newest = async () => {
      const source = latest()[kind] ?? '';
      isCalling = true;
      const credential = await (typeof source === 'function' ? source() : source);
      isCalling = false;
      return credential;
    };
    try {
      current = await connect(urls, typeof options[kind] === 'function' ? { ...options, [kind]: newest } : options);
    } catch (error) {
      // A callback fails while its backend is unreachable.
      return ended(error ?? 'the token callback has failed', (isCalling && !(error instanceof QuorateError)) || isWorthRepeating(error, latest()));
    }
    const session = current;
    if (isStopped) return session.close();
    /** @param {Hooks.SessionState['status']} status */
    const show = (status) => isStopped || report({ session, state: { status } });
    session.addEventListener('disconnected', () => show('reconnecting'));
    session.addEventListener('reconnected', () => show('connected'));
    // The session renews itself wherever a new one would not overrule somebody's decision.
    session.addEventListener('closed', ({ error }) => ended(error));
    return show('connected');
  }

  return () => {
    isStopped = true;
    clearTimeout(timer);
    current?.close();
    report(CONNECTING);
  };
}
