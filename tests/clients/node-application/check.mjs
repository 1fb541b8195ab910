// The installed package, as applications load it.

import assert from 'node:assert/strict';
import { execFile } from 'node:child_process';
import { copyFileSync } from 'node:fs';
import { createRequire } from 'node:module';
import { describe, test } from 'node:test';
import { promisify } from 'node:util';

import * as library from 'disque-client';
import { startServer } from 'disque-client/testing';

import roundTrip from './round-trip.js';

const cwd = new URL('.', import.meta.url);
const EXPECTED = [{ twice: 42 }, { ok: true }, 'dead'];

const node = (...words) => promisify(execFile)(process.execPath, words, { cwd }).catch((error) => assert.fail(error.stdout + error.stderr));
const compile = (...words) => node('node_modules/typescript/bin/tsc', '--strict', '--noEmit', '--skipLibCheck', '--types', 'node', ...words);

describe('the installed package', { concurrency: true }, () => {
  test('works from ESM, with the classes that require gives', async () => {
    assert.deepEqual(await roundTrip(library, { startServer }), EXPECTED);
    assert.deepEqual({ ...library }, createRequire(import.meta.url)('disque-client'));
  });

  test('works from CommonJS in a Node that cannot require ESM', async () => {
    const flags = process.features.require_module ? ['--no-experimental-require-module'] : [];
    const code = "require('./round-trip.js')(require('disque-client'), require('disque-client/testing')).then(JSON.stringify).then(console.log)";
    assert.deepEqual(JSON.parse((await node(...flags, '--eval', code)).stdout), EXPECTED);
  });

  test('works in Jest', () => node('node_modules/jest/bin/jest.js', '--no-cache', '--runInBand'));

  test('has types for CommonJS and ESM', async () => {
    copyFileSync(new URL('types.ts', cwd), new URL('esm.mts', cwd));
    await compile('--module', 'node16', 'types.ts', 'esm.mts');
    await compile('--module', 'commonjs', '--moduleResolution', 'node10', '--ignoreDeprecations', '6.0', 'types.ts');
  });
});
