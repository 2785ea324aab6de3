// A user of the chat, with a browser and a network link of their own.

import { launch } from '../../browser.mjs';
import { Relay } from '../../library/relay.mjs';

export class Visitor {
  /** Everything that the page's WebSockets have received. */
  received = '';
  sockets = [];
  faults = [];

  /** @param {URL} proxy @param {string} name @param {number} port that of the link */
  async enter(proxy, name, port) {
    this.link = await Relay.start(Number(proxy.port), port);
    this.browser = await launch([`--host-resolver-rules=MAP ${proxy.host} 127.0.0.1:${port}`, '--no-proxy-server']);
    await this.#open(await this.browser.newContext({ ignoreHTTPSErrors: true, viewport: { width: 1280, height: 720 } }), proxy.href);
    await this.submit('Your name', name);
    await this.sees(`Live as ${name}`);
  }

  /** Another tab, which shares the browser's storage and link. @param {string} address relative to this page */
  async openTab(address) {
    const tab = Object.assign(new Visitor(), { faults: this.faults });
    await tab.#open(this.page.context(), new URL(address, this.page.url()).href);
    return tab;
  }

  async #open(context, url) {
    this.page = await context.newPage();
    this.page.setDefaultTimeout(60_000);
    this.page.on('pageerror', (error) => this.faults.push(String(error)));
    this.page.on('websocket', (socket) => {
      this.sockets.push(new URL(socket.url()).host);
      socket.on('framereceived', ({ payload }) => (this.received += payload));
    });
    await this.page.goto(url);
  }

  /** @param {string} name @param {string} text */
  async submit(name, text) {
    const field = this.field(name);
    await field.fill(text);
    await field.press('Enter');
  }

  /** @param {string} name */
  field(name) {
    return this.page.getByLabel(name, { exact: true });
  }

  /** @param {string} text */
  say(text) {
    return this.submit('Message', text);
  }

  /** @param {string} name */
  click(name) {
    return this.page.getByRole('button', { name }).click();
  }

  /** Clicks a button, and agrees to its question. @param {string} name */
  confirm(name) {
    this.page.once('dialog', (dialog) => dialog.accept());
    return this.click(name);
  }

  /** @param {string} name @param {Buffer} buffer */
  attach(name, buffer) {
    return this.page.locator('[type=file]').setInputFiles({ name, mimeType: 'image/png', buffer });
  }

  /** Cuts the network silently, and waits until the page says so. */
  async goOffline() {
    this.link.isFrozen = true;
    await this.sees(/^Offline/);
  }

  /** Saves a wide and a narrow picture in the folder QUORATE_SCREENSHOTS, if that is set. @param {string} name */
  async photograph(name) {
    const folder = process.env.QUORATE_SCREENSHOTS;
    for (const [width, height] of folder ? [[390, 844], [1280, 720]] : []) {
      await this.page.setViewportSize({ width, height });
      await this.page.screenshot({ path: `${folder}/${name}-${width}.png`, fullPage: true });
    }
  }

  /** @param {string | RegExp} text */
  sees(text) {
    return this.page.getByText(text, { exact: true }).first().waitFor();
  }

  messages() {
    return this.page.locator('article > p').allTextContents();
  }

  /** Stops the page's scripts and its network, as a closed lid does. Returns a function that wakes both. */
  async sleep() {
    this.link.isFrozen = true;
    const tools = await this.page.context().newCDPSession(this.page);
    await tools.send('Debugger.enable');
    await tools.send('Debugger.pause');
    return async () => {
      await tools.send('Debugger.resume');
      this.link.cut();
    };
  }

  async leave() {
    this.link?.stop();
    await this.browser?.close();
  }
}
