// The client's routing against the selectors of a real node.

import assert from 'node:assert/strict';
import { test } from 'node:test';

import { open } from './node.mjs';

const NAMES = [
  '42', '٤٢', 'a_1', 'é', 'É', 'a', 'A', 'b', 'n', 'k', '\u212a', 'ß', 'π', 'Σ', 'ς', 'a.b-c', 'a b', 'a.b**', '&', ']', '~', '-', ':', '😀', 'ABCD',
  'aBc', 'abC', 'a\nc', 'a\u00a0', '<>%é', 'aaa', 'a}', 'a/b', 'a/B/c', 'é/a',
];
const EXPRESSIONS = String.raw`\d+ \w* \W [\w.-]+ [^\d] [\D] \Qa.b*\E+ [\Qa-z\E] [a-z&&[^m-p]] [a-d[m-p]] [a&b] []a] [^]a] [a~~b] [[:alpha:]] [a\-z] [a-]
  \p{Alpha}+ \P{Digit} \p{Punct} \p{L} \pL \PL \p{IsGreek} \p{IsLATIN} \p{sc=Greek} \p{gc=Lu} \p{IsAlphabetic} .\p{IsWhiteSpace} [\p{Lu}\p{Digit}]+
  \x41\u0042\x{43}\0104 \ud83d\ude00 \x{1F600} a\cJc \<\>\%\é a.c (?-s)a.c a\Rc a\vc a\h a\sb (?m)a$\n^c a$\nc \Aa\z é\b a\B.* .\b.\b. (?<name>a|b) a{2,3}? a} ]
  (?i)abc a(?i)b(?-i)c (?i:a)bC (?i)é (?i)k (?i)σ (?i)[^a] (?i)\p{Lower} (?i)\P{Lu} (?i)\W (?i)[a-z&&[^b]] ((?i)a|b)|n (?i)a|b a|b a$ a/b a/?b a/.* .*/a`.split(/\s+/);

test('callbacks receive the topics that the node selects', async (t) => {
  const [session, reader] = [await open(t), await open(t)];
  await Promise.all(NAMES.map((name) => session.set(`matched/${name}`, 1)));
  const selectors = EXPRESSIONS.flatMap((text) => [`*matched/(${text})`, `*matched/(${text})/`, ...(text.includes('/') ? [] : [`?matched/${text}//`])]);
  selectors.push('*matched/a/?b', '*matched/a|x', '?matched/a\\Q', '?matched/a\\.b-c', '#matched/a////?matched/a/////*.*/42', '/matched/a/');
  const subscribe = (client, selector) => new Promise((resolve, reject) => {
    const paths = [];
    client.on(selector, (path) => paths.push(path), reject, () => resolve(paths));
  });
  // The first session knows the topics already. The second one routes them as they arrive.
  await subscribe(session, '?matched//');
  const [known, arriving] = await Promise.all([session, reader].map((client) => Promise.all(selectors.map((selector) => subscribe(client, selector)))));
  for (const [at, selector] of selectors.entries()) {
    const expected = (await session.fetch(selector)).map(({ path }) => path).sort();
    assert.deepEqual([known[at].sort(), arriving[at].sort()], [expected, expected], selector);
  }
});

test('a closed subscription makes room for another, and one too many fails alone', async (t) => {
  const session = await open(t);
  await session.set('rows/0', 1);
  const subscribe = (path) => new Promise((resolve, reject) => {
    const off = session.on(path, () => {}, reject, () => resolve(off));
  });
  for (let round = 0; round < 2; round += 1) {
    const offs = await Promise.all(Array.from({ length: 1_024 }, (_, row) => subscribe(`rows/${row}`)));
    await assert.rejects(subscribe('rows/more'), { code: 208, message: /wider selector/ });
    for (const off of offs) off();
  }
});
