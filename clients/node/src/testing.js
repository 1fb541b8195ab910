// For the tests of an application: a temporary server, and tasks without one.

'use strict';

const { spawn } = require('node:child_process');
const { once } = require('node:events');
const { mkdtempSync, rmSync } = require('node:fs');
const { createServer } = require('node:net');
const { tmpdir } = require('node:os');
const { join } = require('node:path');

const { checked } = require('./options.js');
const { Capture } = require('./tasks/capture.js');
const { atMost } = require('./timing.js');

const HOST = '127.0.0.1';
/** Another process can take a port between its choice and the start of the server. */
const ATTEMPTS = 10;

/** @type {Set<() => void>} */
const atExit = new Set();
process.on('exit', () => atExit.forEach((remove) => remove()));

/**
 * A port that is free, as is the bus port 10000 above it. Both are below the ephemeral range.
 *
 * @returns {Promise<number>}
 */
async function freePort() {
  const port = 10_000 + Math.floor(Math.random() * 12_000);
  for (const candidate of [port, port + 10_000]) {
    const probe = createServer().listen(candidate, HOST);
    try {
      await once(probe, 'listening');
    } catch (error) {
      if (/** @type {NodeJS.ErrnoException} */ (error).code === 'EADDRINUSE') return freePort();
      throw error;
    }
    await once(probe.close(), 'close');
  }
  return port;
}

/**
 * Resolves to nothing once the server is ready, and otherwise to its output.
 *
 * @param {import('node:child_process').ChildProcessWithoutNullStreams} child
 * @param {number} timeout
 */
async function startupFailure(child, timeout) {
  let output = '';
  let isReady = false;
  const ended = new Promise((resolve) => {
    child.on('error', (error) =>
      resolve((output += `${error.message}; put disque-server on the PATH, or set DISQUE_SERVER`)),
    );
    child.on('close', resolve);
    for (const stream of [child.stdout, child.stderr]) {
      stream.on('data', (text) => {
        if (!isReady) isReady = (output += text).includes('ready to accept connections');
        if (isReady) resolve(undefined);
      });
    }
  });
  await atMost(ended, timeout);
  return isReady ? undefined : output || `it logged nothing within ${timeout} ms`;
}

/** @type {typeof import('./testing.d.ts').startServer} */
async function startServer(options) {
  const {
    program = process.env.DISQUE_SERVER || 'disque-server',
    args = [],
    timeout = 30_000,
  } = checked(options, ['program', 'args', 'timeout']);
  for (let attempt = 1; ; attempt++) {
    const port = await freePort();
    const dir = mkdtempSync(join(tmpdir(), 'disque-'));
    const child = spawn(program, ['--port', String(port), '--bind', HOST, '--dir', dir, ...args]);
    const closed = new Promise((resolve) => child.on('exit', resolve).on('close', resolve));
    const remove = () => {
      child.kill('SIGKILL');
      rmSync(dir, { recursive: true, force: true, maxRetries: 3 });
      atExit.delete(remove);
    };
    const stop = async () => {
      child.ref();
      child.kill('SIGKILL');
      await closed;
      remove();
    };
    atExit.add(remove);
    const failure = await startupFailure(child, timeout);
    if (failure === undefined) {
      // A server that was not stopped must not keep the test process alive.
      child.unref();
      for (const pipe of [child.stdout, child.stderr]) /** @type {import('node:net').Socket} */ (pipe).unref();
      return { address: `${HOST}:${port}`, port, dir, stop, [Symbol.asyncDispose]: stop };
    }
    await stop();
    if (attempt === ATTEMPTS || !failure.includes('in use'))
      throw new Error(`${program} did not start: ${failure.trim()}`);
  }
}

/** @param {import('./testing.d.ts').CaptureOptions} [options] */
function capture(options) {
  return new Capture(options);
}

module.exports = { startServer, capture };
