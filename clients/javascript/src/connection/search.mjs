// The addresses of the nodes, and the search for one that serves the session.

import { ENDED, QuorateError } from '../errors.mjs';
import { sleep, within, withinTurns } from '../time.mjs';
import { Connection } from './connection.mjs';

/** Then the next address is tried in parallel. */
const STAGGER_MS = 300;
/** A resume waits between this time and twice as long instead. It tries the failed node last, and the others may be busy with a fleet. */
const RESUME_STAGGER_MS = 1_000;
/** How long the next address is not tried while a hello is unanswered. */
const HELLO_STAGGER_MS = 2_000;
const PAUSE_MS_MIN = 50;
const PAUSE_MS_MAX = 1_000;
const ADDRESSES_MAX = 64;
const PROBE_MS = 5_000;

/** Whether a node says that its port needs TLS. A WebSocket hides the answer to its handshake. @param {string} url */
async function needsTls(url) {
  const answer = await fetch(`${url.replace(/^ws/, 'http')}v1/ws`, { signal: AbortSignal.timeout(PROBE_MS) }).catch(() => {});
  answer?.body?.cancel().catch(() => {});
  return answer?.headers.get('quorate-error') === 'tls-required';
}

/** @param {string} url */
const isPlain = (url) => /^(http|ws):/.test(url);

export class Search {
  /** @type {string[]} */
  urls = [];
  /** Why the last round has found no node. @type {Own.Failure[]} */
  failures = [];
  /** Of the node that has served the session last. @type {string | undefined} */
  #url;
  #isRunning = false;
  #found = () => {};
  /** One hello at a time: each takes the session away from the connection before. */
  #turn = Promise.resolve();
  #channel;
  #Socket;
  #mayProbe;

  /** @param {Own.Channel} channel @param {string[]} urls @param {Own.Options} options */
  constructor(channel, urls, { WebSocket, mayProbe }) {
    this.#channel = channel;
    this.#Socket = WebSocket;
    this.#mayProbe = mayProbe;
    this.learn(urls.map((url) => ({ address: new URL(url, globalThis.location?.href).href })));
  }

  /** @param {string} url */
  found(url) {
    this.#url = url;
    this.#found();
  }

  async run() {
    if (this.#isRunning) return;
    this.#isRunning = true;
    const began = Date.now();
    for (let pause = PAUSE_MS_MIN; this.#channel.needsNode; pause = Math.min(2 * pause, PAUSE_MS_MAX)) {
      const failures = (this.failures = await this.#round());
      if (!this.#channel.id && failures.length > 0 && failures.every(({ code }) => code === 0)) this.#probe();
      // A restored cluster may lack some of the old addresses, which must not hold up a renewal for ever.
      const isOverdue = this.#channel.mayRenew && Date.now() - began > this.#channel.reconnectMs;
      const answers = isOverdue ? failures.filter(({ code }) => code !== 0) : failures;
      const refusal = answers.find((failure) => failure.code === 206) ?? answers[0];
      if (this.#channel.hasSession && refusal && answers.every(({ code, isFinal }) => ENDED.includes(code) && !isFinal)) {
        // Nodes of other lineages may not know the session, but all agree.
        this.#channel.refuse(refusal);
      }
      const least = Math.min(failures[0]?.retry_ms ?? 0, PAUSE_MS_MAX);
      if (this.#channel.needsNode) await sleep(Math.max(least, (pause * (1 + Math.random())) / 2));
    }
    this.#isRunning = false;
  }

  /** Ends the first search early if every address lacks the TLS that its port needs. */
  async #probe() {
    if (!this.#mayProbe || !this.urls.every(isPlain)) return;
    this.#mayProbe = false;
    if (!(await Promise.all(this.urls.map(needsTls))).every(Boolean) || this.#channel.id) return;
    this.#channel.refuse(new QuorateError(0, `${this.urls[0]}: this port uses TLS; use https:// in the address`, 'TlsRequired'));
  }

  /** Tries each address once; gives the failures if no node serves the session. @returns {Promise<Own.Failure[]>} */
  async #round() {
    const others = this.urls.filter((url) => url !== this.#url);
    // When a node ends, all others get a part of its sessions.
    if (this.#channel.id) others.sort(() => Math.random() - 0.5);
    if (this.#url && !this.#channel.link) others.push(this.#url);
    const attempts = [];
    for (const url of others) {
      const connection = new Connection(url, this.#Socket, () => this.#channel.needsNode);
      const greet = () => this.#channel.greet(connection);
      const attempt = new Promise((resolve, reject) => {
        // The round does not wait for an overdue connection, which may still open during a later round.
        connection.overdue = reject;
        connection.opened.then(() => (this.#turn = this.#turn.then(greet, greet))).then(resolve, reject);
      });
      attempts.push(attempt);
      const ended = attempt.catch(() => {});
      await (this.#channel.id ? withinTurns(RESUME_STAGGER_MS * (1 + Math.random()), ended) : within(STAGGER_MS, ended));
      // A node that has a hello is alive, however busy. Another connection could only wait, and would add to the load.
      await within(HELLO_STAGGER_MS, this.#turn.catch(() => {}));
      if (!this.#channel.needsNode) return [];
    }
    const found = new Promise((resolve) => (this.#found = () => resolve([])));
    return Promise.race([found, Promise.any(attempts).then(() => [], ({ errors }) => errors)]);
  }

  /** @param {{ address: string }[]} nodes */
  learn(nodes) {
    // Credentials go over connections without encryption only if the application has given such an address.
    const mayBePlain = !this.urls.length || this.urls.some(isPlain);
    for (const { address } of nodes) {
      const url = address.replace(/\/?$/, '/');
      if (isPlain(url) && !mayBePlain) continue;
      if (!this.urls.includes(url) && this.urls.length < ADDRESSES_MAX) this.urls.push(url);
    }
  }
}
