// The installed package, as applications load it.

import assert from 'node:assert/strict';
import { execFile, spawn } from 'node:child_process';
import { once } from 'node:events';
import { copyFileSync, cpSync, mkdtempSync, readFileSync, rmSync, writeFileSync } from 'node:fs';
import { createRequire } from 'node:module';
import { tmpdir } from 'node:os';
import { join } from 'node:path';
import { createInterface } from 'node:readline';
import { describe, test } from 'node:test';
import { fileURLToPath } from 'node:url';
import { promisify } from 'node:util';

import * as library from 'disque-client';
import { startServer } from 'disque-client/testing';
import { build } from 'esbuild';

import roundTrip from './round-trip.js';

const cwd = new URL('.', import.meta.url);
const EXPECTED = [{ twice: 42 }, { ok: true }, 'dead'];

const node = (...words) =>
  promisify(execFile)(process.execPath, words, { cwd }).catch((error) => assert.fail(error.stdout + error.stderr));
const compile = (compiler, ...words) =>
  node(`node_modules/${compiler}/bin/tsc`, '--strict', '--noEmit', '--skipLibCheck', '--types', 'node', ...words);

describe('the installed package', { concurrency: true }, () => {
  test('works from ESM, with the classes that require gives', async () => {
    assert.deepEqual(await roundTrip(library, { startServer }), EXPECTED);
    assert.deepEqual({ ...library }, createRequire(import.meta.url)('disque-client'));
  });

  test('has its licence', () => {
    assert.match(readFileSync(new URL('node_modules/disque-client/LICENSE', cwd), 'utf8'), /Redistribution and use/);
  });

  test('works from CommonJS', async () => {
    const code =
      "require('./round-trip.js')(require('disque-client'), require('disque-client/testing')).then(JSON.stringify).then(console.log)";
    assert.deepEqual(JSON.parse((await node('--eval', code)).stdout), EXPECTED);
  });

  test("survives the next npm install after the README's command", async (t) => {
    const [source, project] = ['source', 'project'].map((name) => mkdtempSync(join(tmpdir(), `disque-${name}-`)));
    t.after(() => [source, project].forEach((path) => rmSync(path, { recursive: true })));
    cpSync(fileURLToPath(new URL('node_modules/disque-client', cwd)), source, { recursive: true });
    const [command] = readFileSync(join(source, 'README.md'), 'utf8').match(/^npm install .*$/m);
    writeFileSync(join(project, 'package.json'), '{}');
    const script = `${command.replace('/path/to/disque/clients/node', source)} && npm install &&
      node --eval "require('disque-client')" && node_modules/.bin/disque-worker --help`;
    const env = { ...process.env, npm_config_prefer_offline: 'true', npm_config_audit: 'false' };
    assert.match(
      (await promisify(execFile)('sh', ['-c', script], { cwd: project, env })).stdout,
      /Usage: disque-worker/,
    );
  });

  for (const [format, file] of [
    ['cjs', 'bundle.cjs'],
    ['esm', 'bundle.mjs'],
  ]) {
    test(`disque-worker runs a minified ${format} bundle`, async (t) => {
      const [server, directory] = [await startServer(), mkdtempSync(join(tmpdir(), 'disque-bundle-'))];
      const contents = `
        import { Worker } from 'disque-client';
        export const worker = new Worker('${server.address}');
        worker.task('works', () => 'done');
        worker.task('blocks', () => { for (;;); }, { timeLimit: 50 });
        worker.task('hangs', () => new Promise(() => {}), { timeLimit: 50 });`;
      const banner = {
        js:
          format === 'esm'
            ? "import { createRequire } from 'node:module'; const require = createRequire(import.meta.url);"
            : '',
      };
      const [stdin, outfile] = [{ contents, resolveDir: fileURLToPath(cwd) }, join(directory, file)];
      await build({ stdin, outfile, format, banner, bundle: true, minify: true, platform: 'node' });
      const command = spawn(process.execPath, ['node_modules/.bin/disque-worker', outfile], { cwd, stdio: 'ignore' });
      const disque = new library.Disque(server.address);
      t.after(async () => {
        if (command.kill()) await once(command, 'exit');
        disque.close();
        await server.stop();
        rmSync(directory, { recursive: true });
      });
      // The start competes with the compilers of the other tests, and does not count against the waits below.
      const first = (await disque.task('works').enqueue()).result({ timeout: 240_000 });
      assert.equal(await Promise.race([first, once(command, 'exit')]), 'done');
      for (const [queue, error] of [
        ['hangs', /dead: JobAborted/],
        ['blocks', /blocked beyond the time limit/],
      ]) {
        await assert.rejects(
          (await disque.task(queue).enqueue(null, { maxAttempts: 1 })).result({ timeout: 60_000 }),
          error,
        );
      }
    });
  }

  test("the README's NestJS application finishes its jobs before it closes its providers", async (t) => {
    const [server, directory] = [await startServer(), mkdtempSync(fileURLToPath(new URL('nest-', cwd)))];
    const disque = new library.Disque(server.address);
    t.after(() => (disque.close(), rmSync(directory, { recursive: true }), server.stop()));
    const readme = readFileSync(new URL('node_modules/disque-client/README.md', cwd), 'utf8');
    for (const [, name, code] of readme.matchAll(/^```typescript (\S+)\n(.*?)^```$/gms))
      writeFileSync(join(directory, name), code.replace('localhost:7711', server.address));
    const mailer = `
      import { once } from 'node:events';
      import { setTimeout as sleep } from 'node:timers/promises';
      export class Mailer {
        async send(to: string) {
          const stopping = once(process, 'message'); // The supervisor's order to stop.
          console.log('sending');
          await stopping.then(() => sleep(100));
          console.log('sent');
          return to;
        }
        onModuleDestroy() { console.log('closed'); }
      }`;
    writeFileSync(join(directory, 'mailer.ts'), mailer);
    const options =
      '--strict --skipLibCheck --types node --module nodenext --experimentalDecorators --emitDecoratorMetadata';
    await node('node_modules/typescript/bin/tsc', ...options.split(' '), join(directory, 'worker.ts'));
    const words = ['node_modules/.bin/disque-worker', join(directory, 'worker.js')];
    const command = spawn(process.execPath, words, { cwd, stdio: ['ignore', 'pipe', 'inherit'] });
    t.after(() => command.kill());
    const [ended, events] = [once(command, 'close'), []];
    const handle = await disque.task('welcome').enqueue('alice');
    for await (const line of createInterface(command.stdout)) {
      if (line === 'sending') command.kill();
      if (/^\w+$/.test(line)) events.push(line);
    }
    assert.deepEqual([events, await ended, await handle.result()], [['sending', 'sent', 'closed'], [0, null], 'alice']);
  });

  test('works in Jest', () => node('node_modules/jest/bin/jest.js', '--no-cache', '--runInBand'));

  test('has types for CommonJS and ESM', async () => {
    copyFileSync(new URL('types.ts', cwd), new URL('esm.mts', cwd));
    await compile('typescript', '--module', 'node16', 'types.ts', 'esm.mts');
    // TypeScript 7 no longer has this resolution, which ignores `exports`.
    const node10 = ['--module', 'commonjs', '--moduleResolution', 'node10', '--ignoreDeprecations', '6.0'];
    await compile('typescript6', ...node10, 'types.ts');
  });
});
