// The difference between two scripts. The cluster prints each rule once, so lines are compared as sets.

import { counted, h } from '../parts/dom.mjs';

/** The lines of a script, without empty ones and comments. @param {string} text */
export const statements = (text) => text.split('\n').map((line) => line.trim()).filter((line) => line && !line.startsWith('#'));

/** @param {string} before @param {string} after @returns {Security.Difference} */
export function difference(before, after) {
  const [old, now] = [new Set(statements(before)), new Set(statements(after))];
  return { removed: [...old].filter((line) => !now.has(line)), added: [...now].filter((line) => !old.has(line)) };
}

/** @param {string[]} lines @param {string} [mark] */
export const listing = (lines, mark = '') => h('pre', { class: `scroll long ${mark}`, tabindex: 0 }, lines.join('\n'));

/** @param {Security.Difference} lines */
export const differenceView = ({ removed, added }) => [
  removed.length > 0 && h('section', { 'aria-label': 'Removed lines' }, h('h2', `${counted(removed.length, 'line')} removed`), listing(removed, 'bad')),
  added.length > 0 && h('section', { 'aria-label': 'Added lines' }, h('h2', `${counted(added.length, 'line')} added`), listing(added, 'good')),
];

/** What a statement is about, without the password or the list that it sets. @param {string} line */
const subject = (line) => /^add principal "(?:[^"\\]|\\.)*"|^(?:"(?:[^"\\]|\\.)*"|(?! hash | \[).)*/.exec(line)?.[0];

/**
 * Makes the changes from `base` to `theirs` in the text `mine`. Where both have changed the same rule, mine stays, except for a
 * principal: its line has the password, so mine would undo a new password or a removal.
 * @param {string} base @param {string} mine @param {string} theirs
 */
export function merged(base, mine, theirs) {
  const [own, other] = [difference(base, mine), difference(base, theirs)];
  const [edited, removed] = [new Set([...own.removed, ...own.added].map(subject)), new Set(other.removed)];
  const taken = new Set([...other.removed, ...other.added].filter((line) => line.startsWith('add principal ')).map(subject));
  // A principal that I have removed stays removed.
  const wanted = new Set(statements(mine).map(subject));
  const added = new Set(other.added.filter((line) => !edited.has(subject(line)) || (taken.has(subject(line)) && wanted.has(subject(line)))));
  // A changed rule keeps its place, because later statements may depend on it.
  const successors = new Map([...added].map((line) => [subject(line), line]));
  const kept = mine.trimEnd().split('\n').flatMap((line) => {
    if (!removed.has(line.trim()) && !taken.has(subject(line.trim()))) return [line];
    const successor = successors.get(subject(line.trim())) ?? '';
    return added.delete(successor) ? [successor] : [];
  });
  return `${[...kept, ...added].join('\n')}\n`;
}
