// Of what a task throws, only the type, the message and the stack reach the server and the log.

import assert from 'node:assert/strict';
import { spawnSync } from 'node:child_process';
import { mkdtempSync, rmSync, writeFileSync } from 'node:fs';
import { tmpdir } from 'node:os';
import { join } from 'node:path';
import { test } from 'node:test';
import { fileURLToPath } from 'node:url';
import { format } from 'node:util';

import { GiveUp, TryAgain, Worker } from '../src/index.js';
import { single } from './setup.js';

const SECRET = 'hunter2';
const config = { headers: { authorization: `Bearer ${SECRET}` } };
const plain = { message: 'status 502', config };
const instance = Object.assign(new Error('status 502'), { name: 'HttpError', config });

/** Runs a worker without a listener for its errors, and returns a function that returns its log. */
function serveWithLog(t, worker) {
  const { mock } = t.mock.method(console, 'error', () => {});
  worker.run();
  t.after(() => worker.stop());
  return () => mock.calls.map((call) => format(...call.arguments)).join('\n');
}

async function storedError(handle) {
  await assert.rejects(handle.result(), { name: 'JobFailed' });
  return (await handle.status()).error;
}

for (const [kind, options] of Object.entries({ task: {}, 'task without a lease': { lease: 0 }, chunk: { chunk: 1 } })) {
  test(`the properties of what a ${kind} throws are neither stored nor logged`, async (t) => {
    const thrown = [plain, instance].flatMap((error) => [
      error,
      new Error('no sync', { cause: error }),
      new AggregateError([error]),
      new GiveUp('no sync', { cause: error }),
      new TryAgain('no sync', { cause: error }),
    ]);
    const worker = new Worker((await single(t)).address);
    const run = (data) => Promise.reject(thrown[[data].flat()[0]]);
    const task = worker.task('q', run, { maxAttempts: 1, ...options });
    const log = serveWithLog(t, worker);
    for (const index of thrown.keys()) {
      const error = await storedError(await task.enqueue(index));
      assert.match(error, /status 502/);
      assert.doesNotMatch(error, /hunter2/);
    }
    assert.match(log(), /HttpError: status 502\n +at /);
    assert.doesNotMatch(log(), /hunter2/);
  });
}

test('nor are those of what hooks and listeners throw', async (t) => {
  const worker = new Worker((await single(t)).address);
  const fail = () => {
    throw instance;
  };
  worker.around(fail);
  worker.on('error', fail);
  const task = worker.task('q', () => {}, { maxAttempts: 1, onFinalFailure: fail });
  const log = serveWithLog(t, worker);
  assert.doesNotMatch(await storedError(await task.enqueue(null)), /hunter2/);
  await worker.stop();
  assert.match(log(), /a listener for 'error' threw: HttpError: status 502/);
  assert.doesNotMatch(log(), /hunter2/);
});

test('the log has the whole message, the causes and the members of an error', async (t) => {
  const worker = new Worker((await single(t)).address);
  const message = `first line\n${'x'.repeat(1000)}`;
  const cause = new AggregateError([new RangeError('member'), 'text'], 'all failed');
  const error = new Error(message, { cause });
  cause.cause = error;
  const task = worker.task('q', () => Promise.reject(error), { maxAttempts: 1 });
  const log = serveWithLog(t, worker);
  await storedError(await task.enqueue(null));
  for (const part of [error.stack, `Caused by ${cause.stack}`, cause.errors[0].stack, 'Error: text']) {
    assert.ok(log().includes(part), part);
  }
});

/** Runs disque-worker on a module that has a `worker`, an `error` and this code, until it ends. */
async function runCommand(t, code) {
  const cwd = mkdtempSync(join(tmpdir(), 'disque-application-'));
  t.after(() => rmSync(cwd, { recursive: true }));
  const program = `
    import { Worker } from '${new URL('../src/index.js', import.meta.url)}';
    export const worker = new Worker('${(await single(t)).address}').handle('q', () => {});
    const error = Object.assign(new Error('status 502'), ${JSON.stringify(config)});
    ${code}`;
  writeFileSync(join(cwd, 'tasks.mjs'), program);
  const command = fileURLToPath(new URL('../src/processes/cli.js', import.meta.url));
  return spawnSync(process.execPath, [command, 'tasks.mjs'], { cwd, encoding: 'utf8', timeout: 100_000 });
}

for (const [place, code] of Object.entries({
  'the import': 'throw error;',
  'a start hook': 'worker.onStart(() => Promise.reject(error));',
  'an unhandled rejection': 'Promise.reject(error); await new Promise(() => {});',
  'a timer': 'setImmediate(() => { throw error; }); await new Promise(() => {});',
})) {
  test(`disque-worker logs an error of ${place} without its properties`, async (t) => {
    const { status, stderr } = await runCommand(t, code);
    assert.equal(status, 1);
    assert.match(stderr, /Error: status 502\n +at .*tasks\.mjs/);
    assert.doesNotMatch(stderr, /hunter2/);
  });
}

test("disque-worker leaves an uncaught error to the application's listener", async (t) => {
  const { stderr } = await runCommand(
    t,
    `setImmediate(() => { throw error; });
    await new Promise((resolve) => process.once('uncaughtException', resolve));
    throw new Error('survived');`,
  );
  assert.match(stderr, /Error: survived/);
  assert.doesNotMatch(stderr, /status 502/);
});
