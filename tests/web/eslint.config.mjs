// The rules of `tests/web/lint`. Paths begin at the folder of the repository.

import { load } from './browser.mjs';

const { browser, nodeBuiltin: node } = load('globals');

export default [
  // Links to the files of clients/javascript.
  { ignores: ['src/web/client/', '**/target/'] },
  load('@eslint/js').configs.recommended,
  // A member beside `...rest` is named to leave it out.
  { rules: { 'no-unused-vars': ['error', { ignoreRestSiblings: true }] } },
  { files: ['src/**/*.mjs', 'clients/**/*.mjs'], languageOptions: { globals: browser } },
  { files: ['clients/**/*.mjs'], languageOptions: { globals: { Buffer: 'readonly' } } },
  { files: ['clients/javascript/bundle.mjs'], languageOptions: { globals: node } },
  { files: ['tests/**/*.mjs', 'benches/**/*.mjs'], languageOptions: { globals: node } },
  // These have functions that run in the page.
  { files: ['tests/web/console/{load,pages,run,stage,values}.mjs', 'tests/web/console/checks/*.mjs'], languageOptions: { globals: { ...browser, axe: 'readonly' } } },
];
