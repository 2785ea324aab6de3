// The console finds out why real clients on other nodes get no messages. `run.mjs` calls it after the login.

import assert from 'node:assert/strict';
import { join } from 'node:path';

import { connect } from '../../../clients/javascript/quorate.mjs';
import { load } from '../browser.mjs';

const DEVICE = { principal: 'doors', password: 'the password of the doors' };
const RULES = `
set "DOOR" default path permissions [SELECT_TOPIC READ_TOPIC]
set "DOOR" path "firmware" permissions [SELECT_TOPIC]
set "DOOR" path "config/keys" permissions [SELECT_TOPIC]
set "DOOR" path "payroll" permissions []
add principal "${DEVICE.principal}" "${DEVICE.password}" ["DOOR" "BUILDING_NORTH" "MAINTENANCE_CONTRACT" "FIRE_SAFETY_EQUIPMENT"]`;

export function mqtt(node, { principal, password }, options) {
  const settings = { username: principal, password, protocolVersion: 5, reconnectPeriod: 0, ...options };
  return load('mqtt').connectAsync(`${node.replace('http', 'ws')}/mqtt`, settings);
}

/** The helpers of `run.mjs`, and those for the page of sessions. */
function sessionsPage(page, helpers) {
  const rows = (name) => page.getByRole('table', { name, exact: true }).getByRole('row');
  const item = (name, hasText) => page.getByRole('list', { name }).getByRole('listitem').filter({ hasText }).waitFor();
  async function search(text) {
    await helpers.open('locks');
    await page.getByRole('heading', { name: 'Locks', level: 1 }).waitFor();
    await helpers.open('sessions');
    await page.getByLabel('Search').fill(text);
    await helpers.button('Show').click();
    await rows('Sessions').nth(2).waitFor({ state: 'detached' });
  }
  return {
    ...helpers,
    page,
    search,
    row: (name, hasText) => rows(name).filter({ hasText }).waitFor(),
    finding: (text) => item('Findings', text),
    tile: (hasText) => page.locator('.tiles > div').filter({ hasText }).waitFor(),
    async inspect(text) {
      await search(text);
      await rows('Sessions').filter({ hasText: text }).getByRole('link').click();
    },
    async check(topic, expected) {
      await page.getByLabel('Topic that the client should receive').fill(topic);
      await helpers.button('Check').click();
      await item('Topic check', expected);
    },
    async capture(name) {
      if (process.env.QUORATE_SCREENSHOTS) await page.screenshot({ path: join(process.env.QUORATE_SCREENSHOTS, `${name}.png`) });
      await helpers.checkAccess(name);
    },
  };
}

async function absentDevice({ page, step, inspect, row, finding, tile, check, capture }, nodes, publisher) {
  const persistent = { clientId: 'door-7', clean: false, properties: { sessionExpiryInterval: 86400, receiveMaximum: 2 } };
  const door = await mqtt(nodes[1], DEVICE, persistent);
  await door.subscribeAsync({ 'cmd/+/door-7/#': { qos: 1 }, 'firmware/#': { qos: 2 }, 'config/#': { qos: 0 }, '$share/doors/alrams': { qos: 1 } });
  await assert.rejects(door.subscribeAsync('payroll/+'));
  await inspect('DOOR-7');
  await finding(/Refused at .*subscription to payroll\/\+.*SELECT_TOPIC/);
  await door.endAsync();
  const neighbour = await mqtt(nodes[1], DEVICE, { ...persistent, clientId: 'door-8' });
  await neighbour.subscribeAsync('cmd/+/door-8/#', { qos: 1 });
  await neighbour.endAsync();
  for (const topic of ['cmd/a/door-8/open', 'firmware/2', 'config/hours', 'config/keys', 'cmd/a/door-7/open', 'cmd/b/door-7', 'cmd/a/door-7/open']) {
    await publisher.publishAsync(topic, 'now', { qos: 1, retain: true });
  }
  await tile(/Queued messages3the limit/);
  await finding(/disconnected since \d\d:\d\d:\d\d/);
  await finding('read nothing that matches “firmware/#”');
  await finding('withhold topics that match “config/#”');
  await finding('“config/#” are not queued');
  await finding('No stored topic that you may read matches “$share/doors/alrams”.');
  await row('Subscriptions', 'cmd/+/door-7/#12yes');
  await row('Subscriptions', /firmware\/#21 \(1 withheld\)nofirmware is the nearest/);
  await page.getByText(/from n2 \(the client disconnected, after a refusal: subscription to payroll.*\)\.$/).waitFor();
  await page.getByText(/^\$StartTime.*\d\d:\d\d:\d\d$/).waitFor();
  await check('cmd/door-7', 'No subscription of the client matches');
  await check('/cmd/a/door-7', 'No subscription of the client matches “/cmd');
  await check('cmd//door-7', 'The client subscribes to');
  await check('a'.repeat(2000), /1,?024/);
  await check('config/keys', /may not read.*config\/keys/);
  await capture('absent-device');
  step('an absent device has its filters, permissions, queue and disconnection');

  const stuck = await mqtt(nodes[2], DEVICE, { ...persistent, customHandleAcks() {} });
  await finding('not acknowledging 2 messages');
  await tile('Connectedto n3');
  await capture('stuck-device');
  const twin = await mqtt(nodes[1], DEVICE, persistent);
  await tile(/Queued messages0the limit/);
  await tile('3 messages on this connection');
  await page.getByText(/from n3 \(another connection has taken over/).waitFor();
  await Promise.all([stuck.endAsync(true), twin.endAsync()]);
  step('missing acknowledgements and a takeover are shown');
}

async function busyClient({ page, step, button, inDialog, inspect, search, row, finding, tile, capture }, nodes, publisher) {
  const wall = await connect(nodes[2], { ...DEVICE, properties: { $ClientId: 'wall-display' } });
  await inspect('wall-disp');
  await finding('no subscriptions');
  wall.on('>config/hours', () => {});
  const timer = setInterval(() => publisher.publish('config/hours', `${Date.now()}`, { retain: true }), 100).unref();
  await finding('No obstacle');
  await tile(/To the client([5-9]|1[0-2])(\.\d)?\/s/);
  await capture('busy-client');
  await new Promise((resolve) => wall.on('>payroll', () => {}, resolve));
  await finding(/Refused at .*SELECT_TOPIC.*payroll/);
  await inspect('control-room');
  await tile(/From the client([5-9]|1[0-2])(\.\d)?\/s/);
  clearInterval(timer);
  step('clients on other nodes have their rates');

  await search('wall-disp');
  await button('Close all of these …').click();
  await page.getByRole('dialog', { name: 'Close 1 session' }).waitFor();
  await capture('close-dialog');
  await inDialog('Close').click();
  await page.getByText('No session matches.').waitFor();
  await row('Recent disconnections', /wall-display.*n\d.*closed/);
  step('only the sessions that were found are closed');
}

async function silentDevice({ page, step, open, search, row, capture }, nodes) {
  const sensor = await mqtt(nodes[1], DEVICE, { clientId: 'sensor-3', keepalive: 1, timerVariant: { set() {}, clear() {} } });
  await search('sensor-3');
  await row('Recent disconnections', /sensor-3.*keep-alive/);
  await sensor.endAsync(true);
  await open('sessions?id=0000000000000007');
  await page.getByText('The session has ended.').waitFor();
  await open('sessions');
  await row('Sessions', /door-7.*MAINTENANCE_CONTRACT/);
  const isCut = (region) => [region, ...region.querySelectorAll('td')].some((one) => one.scrollWidth > one.clientWidth);
  assert.equal(await page.getByRole('region', { name: 'Sessions' }).evaluate(isCut), false);
  await capture('sessions');
  step('a client without a session is found among the disconnections, and no column is cut off');
}

async function staleCookie({ page, step }, node) {
  const [cookie] = await page.context().cookies();
  const visitor = await page.context().browser().newPage();
  await visitor.context().addCookies([{ ...cookie, value: '0'.repeat(cookie.value.length) }]);
  await visitor.goto(node);
  await visitor.getByRole('heading', { name: 'Log in' }).waitFor();
  assert.deepEqual(await visitor.context().cookies(), []);
  await visitor.close();
  step('a refused cookie is deleted');
}

/** `nodes` are three addresses, and `credentials` are the administrator's. */
export async function checkClients(page, helpers, nodes, credentials) {
  const admin = await connect(nodes[0], credentials);
  await admin.read({ change_security: { id: '7', script: RULES } });
  await admin.close();
  const publisher = await mqtt(nodes[1], credentials, { clientId: 'control-room' });
  const view = sessionsPage(page, helpers);
  await absentDevice(view, nodes, publisher);
  await busyClient(view, nodes, publisher);
  await silentDevice(view, nodes);
  await staleCookie(view, nodes[0]);
  await publisher.endAsync();
}
