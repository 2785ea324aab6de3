// Keeps the data on the page up to date, and knows when each piece of it was last confirmed.

import { clock, h, say, span } from './dom.mjs';
import { sentence } from './errors.mjs';

const TICK_MS = 500;
/** Data counts as old when its refresh is overdue by this long. */
const GRACE_MS = 4000;
/** A read that takes long is followed by a rest of so many times its length, which spares a large cluster. */
const REST_PER_READ = 4;
const REST_MS_MAX = 60_000;
const RETRY_MS = 3000;

/** The pieces that are in the document, or are about to be. @type {Set<Live.Piece>} */
const pieces = new Set();
/** When the serving node was last known to be in step with a quorum. */
let confirmedAt = 0;
let isConfirmed = true;

/** Says whether the serving node is in step with a quorum. Without that, even a new answer is old. @param {boolean} isInStep */
export function confirm(isInStep) {
  if (isInStep && !isConfirmed) refreshAll();
  isConfirmed = isInStep;
  if (isInStep) confirmedAt = Date.now();
}

export const ageText = () => (confirmedAt
  ? `Stale: this page's data was last confirmed at ${clock(confirmedAt)}, ${span(Math.max(1000, Date.now() - confirmedAt))} ago.`
  : "Stale: the age of this page's data is unknown.");

/** Reads everything on the page again, for example after a change. */
export function refreshAll() {
  for (const piece of pieces) piece.refresh();
}

/** @type {Live.Make} */
export function live(content, read, draw, everyMs = 3000) {
  const note = h('p', { class: 'note', role: 'status' }, 'Loading.');
  const body = h('div', { hidden: true }, content);
  const element = h('div', note, body);
  let [subject, readAt, dueAt, problem] = [0, 0, 0, ''];
  let [isReading, isOutdated] = [false, false];

  async function load() {
    const [own, began] = [subject, Date.now()];
    [isReading, isOutdated] = [true, false];
    try {
      const answer = await read();
      if (own !== subject) return;
      [readAt, problem, body.hidden] = [Date.now(), '', false];
      draw(answer);
    } catch (error) {
      if (own !== subject) return;
      problem = sentence(error);
    }
    isReading = false;
    const rest = problem ? Math.min(everyMs, RETRY_MS) : Math.max(everyMs, Math.min(REST_PER_READ * (Date.now() - began), REST_MS_MAX));
    dueAt = isOutdated ? 0 : Date.now() + rest;
    tick();
  }

  function tick() {
    const isShown = element.isConnected && !document.hidden && !element.closest('[hidden]');
    if (isShown && !isReading && Date.now() >= dueAt) load();
    const isOld = readAt > 0 && (problem !== '' || Date.now() > Math.max(dueAt, readAt) + GRACE_MS + (dueAt ? 0 : everyMs));
    body.className = isOld ? 'old' : '';
    // The frame gives the age of everything while the cluster is out of reach.
    const age = isOld && isConfirmed ? ` This data is from ${clock(Math.min(readAt, confirmedAt || readAt))}.` : '';
    note.className = problem ? 'note problem' : 'note';
    say(note, readAt || problem ? `${isConfirmed || !readAt ? problem : ''}${age}` : 'Loading.');
  }

  function refresh() {
    [dueAt, isOutdated] = [0, true];
    pieces.add(piece);
    // The caller puts the element into the document first.
    setTimeout(tick);
  }

  /** @type {Live.Piece} */
  const piece = {
    element,
    tick,
    refresh,
    restart() {
      [subject, readAt, problem, isReading, body.hidden] = [subject + 1, 0, '', false, true];
      refresh();
    },
  };
  refresh();
  return piece;
}

setInterval(() => {
  for (const piece of pieces) {
    if (piece.element.isConnected) piece.tick();
    else pieces.delete(piece);
  }
}, TICK_MS);
