// The rows of etcd, through its JSON gateway with connections that are kept alive.
import { Agent, request } from 'node:http';
import { createInterface } from 'node:readline';
import { text } from 'node:stream/consumers';
import { objectOf, pathOf, serve } from './conversation.mjs';
import { paced, repeat } from './timing.mjs';

/** @import { Row } from './conversation.mjs' */

const agent = new Agent({ keepAlive: true });

/** @param {string} plain */
const encoded = (plain) => Buffer.from(plain).toString('base64');

/**
 * @param {string} url @param {object} body
 * @returns {Promise<import('node:http').IncomingMessage>}
 */
const post = (url, body) => new Promise((done, fail) => {
  request(url, { method: 'POST', agent }, done).on('error', fail).end(JSON.stringify(body));
});

/** @param {Row} row @param {number} n @param {object} value */
async function put(row, n, value) {
  const response = await post(`${row.urls[row.node]}/v3/kv/put`, { key: encoded(pathOf(row, n)), value: encoded(JSON.stringify(value)) });
  const body = await text(response);
  if (response.statusCode !== 200) throw new Error(`${response.statusCode} ${body}`);
}

/**
 * Resolves to a function that ends the watch, when the watch exists.
 * @param {Row} row @param {(value: unknown) => unknown} receive
 * @returns {Promise<() => void>}
 */
async function watch(row, receive) {
  // The character 0 follows the slash, so this range has all keys of the branch.
  const keys = { key: encoded(`${row.branch}/`), range_end: encoded(`${row.branch}0`) };
  const response = await post(`${row.urls[row.reader]}/v3/watch`, { create_request: keys });
  return new Promise((done, fail) => {
    createInterface({ input: response }).on('error', fail).on('line', (line) => {
      const { result } = JSON.parse(line);
      if (!result) fail(new Error(line));
      else if (result.created) done(() => response.destroy());
      for (const { kv } of result?.events ?? []) receive(JSON.parse(Buffer.from(kv.value, 'base64').toString()));
    });
  });
}

/** @type {Record<string, (row: Row) => Promise<unknown>>} */
const rows = {
  write: (row) => repeat(row, (n) => put(row, n, objectOf(row, n))),
  paced: (row) => paced(row, (key, value) => put(row, key, value), (receive) => watch(row, receive)),
};

await serve((row) => rows[row.kind](row));
