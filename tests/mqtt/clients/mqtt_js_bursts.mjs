// Bursts of messages from the package `mqtt` of npm. defaults.py runs this with the MQTT port and the web port of a node.

import assert from 'node:assert/strict';
import { createRequire } from 'node:module';
import { resolve } from 'node:path';

/** @typedef {'mqtt' | 'ws'} Protocol */

const { connectAsync } = createRequire(`${resolve(process.env.QUORATE_MODULES ?? '.')}/`)('mqtt');
const [mqttPort, webPort] = process.argv.slice(2);
const URLS = { mqtt: `mqtt://127.0.0.1:${mqttPort}`, ws: `ws://127.0.0.1:${webPort}/mqtt` };
const PAYLOADS = Array.from({ length: 500 }, (_, number) => `${number}`);
const ROUNDS_MIN = 2;
const PATIENCE_MS = 120_000;

/**
 * A client whose disconnection ends the test.
 * @param {Protocol} protocol
 * @param {number} protocolVersion
 */
async function connect(protocol, protocolVersion) {
  const client = await connectAsync(URLS[protocol], { protocolVersion, reconnectPeriod: 0, connectTimeout: 60_000 });
  client.on('disconnect', (/** @type {{ reasonCode: number }} */ { reasonCode }) => {
    assert.fail(`the node has disconnected a client over ${protocol} with reason 0x${reasonCode.toString(16)}`);
  });
  client.on('close', () => assert.ok(client.disconnecting, `the node has closed a connection over ${protocol}`));
  return client;
}

/**
 * Messages per second, until the last acknowledgement.
 * @param {Protocol} protocol
 */
async function rate(protocol) {
  const client = await connect(protocol, 4);
  const start = performance.now();
  await Promise.all(PAYLOADS.map((payload) => client.publishAsync('rate', payload, { qos: 1 })));
  const seconds = (performance.now() - start) / 1000;
  await client.endAsync();
  return Math.round(PAYLOADS.length / seconds);
}

/** Other work on the machine only makes a round slower, so the best rounds are compared until they pass. */
async function compareRates() {
  const best = { mqtt: 0, ws: 0 };
  const deadline = performance.now() + PATIENCE_MS;
  for (let round = 0; round < ROUNDS_MIN || (2 * best.ws < best.mqtt && performance.now() < deadline); round += 1) {
    best.mqtt = Math.max(best.mqtt, await rate('mqtt'));
    best.ws = Math.max(best.ws, await rate('ws'));
  }
  console.log(`mqtt.js publishes ${best.mqtt} messages per second over TCP, and ${best.ws} over WebSocket`);
  assert.ok(2 * best.ws >= best.mqtt, 'WebSocket has less than half of the rate of TCP');
}

/**
 * mqtt.js ignores the Receive Maximum of MQTT 5, and sends the whole burst at once.
 * @param {Protocol} protocol
 */
async function burstWithQos2(protocol) {
  const [writer, reader] = [await connect(protocol, 5), await connect(protocol, 5)];
  const topic = `burst/${protocol}`;
  /** @type {string[]} */
  const received = [];
  const ended = new Promise((done) => {
    reader.on('message', (/** @type {string} */ _, /** @type {Buffer} */ payload) => {
      if (`${payload}` === 'end') done(undefined);
      else received.push(`${payload}`);
    });
  });
  await reader.subscribeAsync(topic, { qos: 2 });
  await Promise.all(PAYLOADS.map((payload) => writer.publishAsync(topic, payload, { qos: 2 })));
  await writer.publishAsync(topic, 'end', { qos: 2 });
  await ended;
  assert.deepEqual(received, PAYLOADS);
  await Promise.all([writer.endAsync(), reader.endAsync()]);
  console.log(`a burst of ${PAYLOADS.length} messages with QoS 2 over ${protocol} has arrived once and in order`);
}

await burstWithQos2('mqtt');
await burstWithQos2('ws');
await compareRates();
