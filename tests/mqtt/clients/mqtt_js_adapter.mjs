// The package `mqtt` of npm, with the arguments and commands that interop.py describes. Before them comes `mqtt` or `ws`.

import { createRequire } from 'node:module';
import { resolve } from 'node:path';
import { createInterface } from 'node:readline';

/** @typedef {{ qos: number, retain: boolean }} Flags */

const { connect } = createRequire(`${resolve(process.env.QUORATE_MODULES ?? '.')}/`)('mqtt');
const [protocol, version, clientId, sessionSeconds, will] = process.argv.slice(2);

const client = connect({
  protocol,
  hostname: '127.0.0.1',
  path: protocol === 'ws' ? '/mqtt' : undefined,
  protocolVersion: Number(version),
  clientId,
  username: 'admin',
  password: process.env.QUORATE_PASSWORD,
  clean: sessionSeconds === '0',
  properties: { sessionExpiryInterval: Number(sessionSeconds) },
  will: { topic: will, payload: 'gone', qos: 1 },
  manualConnect: true,
  reconnectPeriod: 0,
  resubscribe: false,
});
client.on('connect', (/** @type {{ sessionPresent: boolean }} */ { sessionPresent }) => {
  console.log(`connected ${Number(sessionPresent)}`);
});
client.on('message', (/** @type {string} */ topic, /** @type {Buffer} */ payload, /** @type {Flags} */ flags) => {
  console.log(`message ${topic} ${flags.qos} ${Number(flags.retain)} ${payload}`);
});
client.on('error', (/** @type {Error} */ error) => console.log(`lost ${error.message}`));

console.log('started');
for await (const line of createInterface({ input: process.stdin })) {
  const [command, ...words] = line.split(' ');
  if (command === 'connect') {
    const [port, ...filters] = words;
    client.options.port = Number(port);
    client.connect();
    for (const filter of filters) {
      const [granted] = await client.subscribeAsync(filter, { qos: 2 });
      console.log(`subscribed ${granted.qos}`);
    }
  } else {
    const [topic, qos, retain, ...payloads] = words;
    const flags = { qos: Number(qos), retain: retain === '1' };
    for (const payload of payloads) client.publishAsync(topic, payload, flags).then(() => console.log('published'));
  }
}
client.end(true);
