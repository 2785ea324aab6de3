// The blocks of code in the manual that are not whole programs.

import assert from 'node:assert/strict';
import { execFileSync } from 'node:child_process';
import { readdirSync, readFileSync } from 'node:fs';
import { test } from 'node:test';

import { open, runExamples } from './node.mjs';

const read = (path) => readFileSync(new URL(`../../../${path}`, import.meta.url), 'utf8');
const blocks = (page, languages) => [...read(page).matchAll(new RegExp(`\`\`\`(?:${languages})\n(.*?)\`\`\``, 'gs'))].map(([, text]) => text);
const unindented = (text) => text.replace(/^ +/gm, '');

test('the JavaScript blocks have a correct syntax', () => {
  const AsyncFunction = (async () => {}).constructor;
  const pages = readdirSync(new URL('../../../docs/clients', import.meta.url));
  const all = pages.flatMap((page) => blocks(`docs/clients/${page}`, 'js'));
  assert.ok(all.length > 10);
  for (const block of all) assert.doesNotThrow(() => new AsyncFunction(block.replace(/^import .*$/gm, '')), block);
});

test('the example of a worker runs', async (t) => {
  execFileSync(process.env.QUORATE_PROGRAM, ['queues', 'put', 'mail', '--select', '?mail//']);
  const stop = new AbortController();
  const sendMail = (to) => stop.abort(to);
  await runExamples('javascript.md', 'Work queues', { session: await open(t), sendMail, signal: stop.signal });
  assert.equal(stop.signal.reason, 'ann');
});

for (const [page, example] of [['tutorial.md', 'market'], ['chat.md', 'chat']]) {
  test(`the code in ${page} comes from the example that tests/web/example runs`, () => {
    const files = ['backend', 'page/src'].flatMap((folder) => {
      const names = readdirSync(new URL(`../../../examples/${example}/${folder}`, import.meta.url));
      return names.filter((name) => /\.(py|tsx?)$/.test(name)).map((name) => unindented(read(`examples/${example}/${folder}/${name}`)));
    });
    const all = blocks(`docs/start/${page}`, 'python|tsx');
    assert.ok(all.length > 2);
    for (const block of all) assert.ok(files.some((file) => file.includes(unindented(block))), block);
  });
}
