import js from '@eslint/js';
import globals from 'globals';
import typescript from 'typescript-eslint';

const BROWSER_FILES = ['src/net/http/page/**'];

export default [
  // The function matches every file that is passed in, including scripts without an extension.
  { ...js.configs.recommended, files: [() => true] },
  { rules: { eqeqeq: ['error', 'smart'], 'no-var': 'error', 'prefer-const': 'error' } },
  { ignores: BROWSER_FILES, languageOptions: { globals: globals.node } },
  { files: BROWSER_FILES, languageOptions: { globals: globals.browser } },
  ...typescript.configs.recommended.map((config) => ({ ...config, files: ['**/*.{ts,mts,cts,tsx}'] })),
];
