// An identity provider on loopback: oidc-provider, which gives each of its clients access tokens with the client's name as
// the subject.

import assert from 'node:assert/strict';
import { generateKeyPair, randomUUID } from 'node:crypto';
import { once } from 'node:events';
import { readFileSync } from 'node:fs';
import { createServer } from 'node:http';
import { createServer as createTlsServer } from 'node:https';
import { createRequire } from 'node:module';
import { resolve } from 'node:path';
import { pathToFileURL } from 'node:url';
import { promisify } from 'node:util';

export const load = createRequire(`${resolve(process.env.QUORATE_MODULES ?? '.')}/`);
const { default: Provider } = await import(pathToFileURL(load.resolve('oidc-provider')));

const SECRET = randomUUID();
const USERS = ['ann', 'bob', 'eve', 'pump'];

export class IdentityProvider {
  /** How often the key set was requested. */
  keyReads = 0;
  /** The codes of the TLS handshakes that have failed. */
  handshakeErrors = [];
  #keys = [];
  #answer;
  #server;

  #serve(request, response) {
    if (request.url === '/jwks') this.keyReads += 1;
    // On a busy machine an idle connection may be closed just as it is used again.
    response.setHeader('connection', 'close');
    this.#answer(request, response);
  }

  /** Serves HTTPS with the certificate of this name, which `run` has made, or else plain HTTP. */
  static async start(certificate) {
    const provider = new IdentityProvider();
    const file = (kind) => readFileSync(`${process.env.QUORATE_CERTIFICATES}/${certificate}.${kind}`);
    provider.#server = certificate ? createTlsServer({ cert: file('pem'), key: file('key') }) : createServer();
    provider.#server.on('request', (request, response) => provider.#serve(request, response));
    provider.#server.on('tlsClientError', (error) => provider.handshakeErrors.push(error.code));
    await once(provider.#server.listen(0, '127.0.0.1'), 'listening');
    provider.url = `${certificate ? 'https' : 'http'}://127.0.0.1:${provider.#server.address().port}`;
    await provider.rotate();
    return provider;
  }

  /** Publishes a new key and signs with it at once. The earlier keys stay in the set. */
  async rotate() {
    const { privateKey } = await promisify(generateKeyPair)('rsa', { modulusLength: 2048 });
    this.#keys.unshift({ ...privateKey.export({ format: 'jwk' }), kid: randomUUID(), alg: 'RS256', use: 'sig' });
    const jwt = { sign: { alg: 'RS256', kid: this.#keys[0].kid } };
    const client = { client_secret: SECRET, grant_types: ['client_credentials'], redirect_uris: [], response_types: [] };
    const getResourceServerInfo = (_, resource) => {
      const asked = new URL(resource).searchParams;
      const accessTokenTTL = Number(asked.get('seconds'));
      return { scope: '', audience: asked.get('audience'), accessTokenTTL, accessTokenFormat: 'jwt', jwt };
    };
    this.#answer = new Provider(this.url, {
      clients: USERS.map((name) => ({ ...client, client_id: name })),
      jwks: { keys: this.#keys },
      cookies: { keys: [SECRET] },
      ttl: { ClientCredentials: (_, token) => token.resourceServer.accessTokenTTL },
      features: {
        clientCredentials: { enabled: true },
        devInteractions: { enabled: false },
        resourceIndicators: { enabled: true, getResourceServerInfo },
      },
    }).callback();
  }

  async token(user, { audience = 'quorate', seconds = 600 } = {}) {
    const resource = `urn:test:api?${new URLSearchParams({ audience, seconds })}`;
    const response = await fetch(`${this.url}/token`, {
      method: 'POST',
      headers: { authorization: `Basic ${btoa(`${user}:${SECRET}`)}` },
      body: new URLSearchParams({ grant_type: 'client_credentials', resource }),
    });
    const answer = await response.json();
    assert.ok(response.ok, JSON.stringify(answer));
    return answer.access_token;
  }

  stop() {
    this.#server.close();
    this.#server.closeAllConnections();
  }
}
