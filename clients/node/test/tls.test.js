// Mutual TLS, with server certificates that carry only a DNS name.

import assert from 'node:assert/strict';
import { readFileSync } from 'node:fs';
import { join } from 'node:path';
import { test } from 'node:test';
import { fileURLToPath } from 'node:url';
import { inspect } from 'node:util';

import { Disque, Unreachable } from '../src/index.js';
import { eventually, start } from './servers.js';
import { client } from './setup.js';

const file = (name) =>
  join(process.env.DISQUE_CERTIFICATES ?? fileURLToPath(new URL('../../../tests/tls', import.meta.url)), name);
const tls = { ca: file('dns-authority.crt'), cert: file('client.crt'), key: file('client.key') };

/** Restarts a server with TLS instead of its plain port. */
async function startEncrypted(t) {
  const server = await start(t);
  await server.kill();
  server.options = ['--port', 0, '--tls-port', server.port, '--tls-ca-cert-file', file('authority.crt')];
  server.options.push('--tls-cert-file', file('dns-only.crt'), '--tls-key-file', file('dns-only.key'));
  server.options.push('--cluster-secret', '0123456789abcdef');
  return server.start();
}

test('failover verifies an IP address against the name of the seed', async (t) => {
  const [first, second] = [await startEncrypted(t), await startEncrypted(t)];
  const disque = client(t, `disques://localhost:${first.port}`, { tls, refresh: 0 });
  await disque.command('CLUSTER', 'MEET', '127.0.0.1', second.port);
  await eventually(
    async () => String(await disque.command('INFO', 'cluster')).includes('reachable_nodes:1'),
    'the nodes meet',
  );
  await disque.command('QLEN', 'q');
  await first.kill();
  await disque.add('q', 'x', { replicate: 1 });
  assert.equal(await client(t, `localhost:${second.port}`, { tls }).command('QLEN', 'q'), 1);
});

test('certificates are verified in both directions', async (t) => {
  const { port } = await startEncrypted(t);
  const ping = (host, options) => client(t, `${host}:${port}`, { tls: options, rounds: 1 }).command('PING');
  await assert.rejects(ping('127.0.0.1', tls), /altnames/);
  await assert.rejects(ping('localhost', { ...tls, servername: 'other.test' }), /altnames/);
  await assert.rejects(ping('localhost', { ...tls, ca: file('stranger.crt') }), /certificate/);
  await assert.rejects(ping('localhost', { ca: tls.ca }), Unreachable);
  assert.equal(await ping('127.0.0.1', { ...tls, servername: 'localhost' }), 'PONG');
  for (const newline of ['\n', '\r\n', '\r']) {
    const saved = (path) => Buffer.from(`\uFEFF${readFileSync(path, 'utf8').trim().replaceAll('\n', newline)}`);
    assert.equal(await ping('localhost', { ca: saved(tls.ca), cert: saved(tls.cert), key: saved(tls.key) }), 'PONG');
  }
});

test('unusable TLS options are refused at once, without showing the key', () => {
  const key = readFileSync(file('intruder.key'), 'utf8');
  const hidesKey = (error) => error instanceof TypeError && !inspect(error).includes(key.split('\n')[1]);
  assert.throws(() => new Disque('localhost', { tls: { ca: file('missing.crt') } }), /missing\.crt/);
  assert.throws(() => new Disque('localhost', { tls: { ca: tls.key } }), /no PEM certificate/);
  assert.throws(() => new Disque('localhost', { tls: { cert: tls.cert } }), /together/);
  assert.throws(() => new Disque('localhost', { tls: { ...tls, key } }), hidesKey);
  assert.throws(
    () => new Disque('localhost', { tls: { ...tls, key: key.split('\n').slice(1, -2).join('') } }),
    hidesKey,
  );
});
