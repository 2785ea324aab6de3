// What the JavaScript client of eed78408 has added to `quorate.d.ts`: the headers of past values.
//
//   node --experimental-websocket history_headers.mjs CLIENT URL…      PASSWORD: the password of admin

import assert from 'node:assert/strict';
import { pathToFileURL } from 'node:url';

const [, , file, ...urls] = process.argv;
const { connect } = await import(pathToFileURL(file));
const session = await connect(urls, { principal: 'admin', password: process.env.PASSWORD, WebSocket });

// check_http.py has set the values, since this client sends no headers.
const past = await session.history('past/bell');
assert.deepEqual(past.map(({ value, headers }) => [value, headers]), [['quiet', undefined], ['loud', { unit: 'words' }]]);
console.log('headers of a history');

await session.close();
process.exit(0);
