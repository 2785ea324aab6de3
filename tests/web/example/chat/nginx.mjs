// nginx with the configuration of the manual, moved to loopback.

import assert from 'node:assert/strict';
import { execFileSync, spawn } from 'node:child_process';
import { mkdirSync, readFileSync, writeFileSync } from 'node:fs';

/** @param {string} dir @param {{ proxy: number, application: number, nodes: number[] }} ports */
export function startNginx(dir, ports) {
  mkdirSync(dir);
  const certificate = '-x509 -newkey ec -pkeyopt ec_paramgen_curve:P-256 -nodes -subj /CN=localhost -keyout app.key -out app.pem';
  execFileSync('openssl', ['req', ...certificate.split(' ')], { cwd: dir, stdio: 'pipe' });
  const manual = readFileSync(new URL('../../../../docs/operate/web-port.md', import.meta.url), 'utf8');
  const site = /```nginx\n(.*?)```/s.exec(manual)[1]
    .replace(/10\.0\.0\.1(\d):7403/g, (_, node) => `127.0.0.1:${ports.nodes[node - 1]}`)
    .replace('10.0.0.5:443', `127.0.0.1:${ports.proxy}`)
    .replace('10.0.0.20:8000', `127.0.0.1:${ports.application}`)
    .replaceAll('/etc/nginx', dir)
    // The nodes of `quorate dev` have no TLS on their web ports.
    .replace('https://quorate', 'http://quorate')
    .replace('quorate-ca.pem', 'app.pem');
  assert.doesNotMatch(site, /10\.0\.0\./);
  const folders = ['client_body', 'proxy', 'fastcgi', 'uwsgi', 'scgi'].map((kind) => `${kind}_temp_path ${kind};`).join('\n');
  writeFileSync(`${dir}/nginx.conf`, `daemon off; master_process off; pid nginx.pid; events {}\nhttp { access_log off; ${folders}\n${site} }`);
  const options = ['-p', dir, '-c', 'nginx.conf', '-e', 'error.log'];
  execFileSync('/usr/sbin/nginx', [...options, '-tq']);
  return spawn('/usr/sbin/nginx', options, { stdio: 'ignore' });
}
