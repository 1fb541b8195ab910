// A worker whose copy of the package lacks the file of the lease keeper's thread, as a bundle does.

import assert from 'node:assert/strict';
import { spawn } from 'node:child_process';
import { cpSync, existsSync, mkdtempSync, rmSync, symlinkSync, writeFileSync } from 'node:fs';
import { tmpdir } from 'node:os';
import { join } from 'node:path';
import { describe, test } from 'node:test';
import { fileURLToPath } from 'node:url';

import { cluster, eventually, renewals, start } from './servers.js';
import { client } from './setup.js';

const inPackage = (path) => fileURLToPath(new URL(`../${path}`, import.meta.url));
const certificate = (name) => join(process.env.DISQUE_CERTIFICATES ?? inPackage('../../tests/tls'), name);

/** Starts a worker whose task blocks the event loop until `release` is called, and resolves when it does. */
async function startBlockedJob(t, disque, address, options = {}) {
  const folder = mkdtempSync(join(tmpdir(), 'disque-bundle-'));
  cpSync(inPackage('src'), folder, { recursive: true, filter: (path) => !path.endsWith('lease-keeper-thread.js') });
  symlinkSync(inPackage('node_modules'), join(folder, 'node_modules'));
  const program = `
    const { existsSync, writeFileSync } = require('node:fs');
    const worker = new (require('./index.js').Worker)(${JSON.stringify(address)}, ${JSON.stringify(options)});
    worker.task('q', (_, job) => {
      writeFileSync('blocked', '');
      while (!existsSync('released')) Atomics.wait(new Int32Array(new SharedArrayBuffer(4)), 0, 0, 20);
      return job.additionalDeliveries;
    });
    worker.run();`;
  const child = spawn(process.execPath, ['--eval', program], { cwd: folder, stdio: 'inherit' });
  t.after(() => (child.kill('SIGKILL'), rmSync(folder, { recursive: true })));
  const handle = await disque.task('q').enqueue(null, { lease: 10_000 });
  await eventually(() => existsSync(join(folder, 'blocked')), 'the task blocks');
  return { handle, release: () => writeFileSync(join(folder, 'released'), '') };
}

/** The renewals are a second apart, so these outlast the lease. */
async function assertKeepsLease(disque, { handle, release }) {
  const before = await renewals(disque);
  for (let count = 1; count <= 12; count++)
    await eventually(async () => (await renewals(disque)) >= before + count, 'the lease is renewed');
  assert.deepEqual(await disque.fetch('q', { timeout: 0 }), []);
  release();
  assert.equal(await handle.result({ timeout: 60_000 }), 0);
}

describe('a task that blocks a bundled worker keeps its lease', { concurrency: true, timeout: 120_000 }, () => {
  test('with a password and mutual TLS', async (t) => {
    const server = await start(t);
    await server.kill();
    server.options = ['--port', 0, '--tls-port', server.port, '--tls-ca-cert-file', certificate('authority.crt')];
    server.options.push('--tls-cert-file', certificate('dns-only.crt'), '--tls-key-file', certificate('dns-only.key'));
    server.options.push('--requirepass', 'sécret');
    await server.start();
    const tls = {
      ca: certificate('dns-authority.crt'),
      cert: certificate('client.crt'),
      key: certificate('client.key'),
    };
    const address = `disques://:s%C3%A9cret@localhost:${server.port}`;
    const disque = client(t, address, { tls });
    await assertKeepsLease(disque, await startBlockedJob(t, disque, address, { tls }));
  });

  test('after its node has died', async (t) => {
    const [first, second] = await cluster(t, 2);
    const disque = client(t, second.address);
    const blocked = await startBlockedJob(t, disque, first.address);
    await first.kill();
    await assertKeepsLease(disque, blocked);
  });
});
