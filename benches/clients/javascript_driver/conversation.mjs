// The conversation with the harness, which harness/driver.py describes, and the values of the present row.
import { readFileSync } from 'node:fs';
import { createInterface } from 'node:readline';

/**
 * The fields are explained in row.py.
 * @typedef {Record<'kind' | 'branch' | 'noise' | 'password', string> & Record<'binary' | 'plain', boolean>
 *   & Record<'topics' | 'size' | 'letters' | 'stride' | 'span' | 'node' | 'reader' | 'warm' | 'seconds' | 'window' | 'each'
 *     | 'count' | 'steps' | 'users' | 'rate' | 'subscribers' | 'delay' | 'port', number>
 *   & Record<'urls' | 'tokens', string[]>} Row
 */

const input = createInterface({ input: process.stdin })[Symbol.asyncIterator]();
let noiseBytes = Buffer.alloc(0);
let noise = '';

/** @param {object} fields */
export const say = (fields) => process.stdout.write(`${JSON.stringify(fields)}\n`);

/** @param {Row} row @param {number} n */
export function objectOf(row, n, letters = row.letters) {
  const start = (n * row.stride) % row.span;
  return { n, text: noise.slice(start, start + letters) };
}

/** @param {Row} row @param {number} n */
function bytesOf(row, n) {
  const start = (n * row.stride) % row.span;
  return noiseBytes.subarray(start, start + row.size);
}

/** @param {Row} row @param {number} n */
export const valueOf = (row, n) => (row.binary ? bytesOf(row, n) : objectOf(row, n));

/** @param {Row} row @param {number} n */
export const bodyOf = (row, n) => (row.binary ? bytesOf(row, n) : JSON.stringify(objectOf(row, n)));

/** @param {Row} row @param {number} n */
export const pathOf = (row, n) => `${row.branch}/${n % row.topics}`;

/** @param {number} ops @param {number} seconds */
export async function report(ops, seconds, more = {}) {
  say({ ops, seconds, ...more });
  await input.next();
}

/** @param {(row: Row) => Promise<unknown>} run */
export async function serve(run) {
  for (let line; !(line = await input.next()).done;) {
    try {
      const row = JSON.parse(line.value);
      noiseBytes = readFileSync(row.noise);
      noise = noiseBytes.toString();
      await run(row);
      say({ done: true });
    } catch (error) {
      console.error(error);
      say({ error: String(error) });
    }
  }
  process.exit(0);
}
