// What workers and handles say about jobs: errors, dead letters and states.

import assert from 'node:assert/strict';
import { spawn } from 'node:child_process';
import { once } from 'node:events';
import { test } from 'node:test';
import { setTimeout as sleep } from 'node:timers/promises';

import { Worker } from '../src/index.js';
import { eventually } from './servers.js';
import { latch, single } from './setup.js';
import { serve } from './workers.js';

test('any thrown value is described by its type and message', async (t) => {
  const worker = new Worker((await single(t)).address);
  const cases = [
    [{ status: 502, body: { code: 'busy' } }, /^Error: a thrown Object with status 502$/],
    [
      { code: 'ECONNRESET', statusCode: 503, token: 'x' },
      /^Error: a thrown Object with code ECONNRESET, statusCode 503$/,
    ],
    [{ code: { secret: 1 } }, /^Error: a thrown Object without a message$/],
    [new (class CardDeclined extends Error {})('no'), /^CardDeclined: no\n/],
    [new (class BadAmount extends RangeError {})('no'), /^BadAmount: no\n/],
    [Object.assign(new (class Minified extends Error {})('no'), { name: 'Stated' }), /^Stated: no\n/],
    [new DOMException('no', 'TimeoutError'), /^TimeoutError: no\n/],
    [{ message: 'declined', code: 51 }, /^Error: declined$/],
    [{ name: 'CardError', message: 'declined' }, /^CardError: declined$/],
    [new Response(), /^Error: a thrown Response with status 200$/],
    [404, /^Error: 404$/],
    [null, /^Error: null$/],
    [
      new AggregateError([new RangeError('first'), { message: 'second' }]),
      /^AggregateError: \[RangeError: first; Error: second\]\n +at /,
    ],
    [
      new TypeError('fetch failed', { cause: new AggregateError([new Error('ECONNREFUSED')]) }),
      /\nCaused by AggregateError: \[Error: ECONNREFUSED\]/,
    ],
    ['text', /^Error: text$/],
  ];
  const task = worker.task('q', (index) => Promise.reject(cases[index][0]), { maxAttempts: 1 });
  serve(t, worker);
  for (const [index, [, error]] of cases.entries())
    await assert.rejects((await task.enqueue(index)).result(), { error });
  await assert.rejects(
    (
      await task.enqueue(
        cases.findIndex(([{ message }]) => message === 'declined'),
        { lease: 0 },
      )
    ).result(),
    /declined/,
  );
});

test('a task is prepared until it is committed', async (t) => {
  const { disque } = await single(t);
  const handle = await disque.task('q').enqueue(null, { prepared: 600_000 });
  assert.equal((await handle.status()).state, 'prepared');
  await disque.enqueue(handle.id);
  assert.equal((await handle.status()).state, 'waiting');
});

test('a worker logs each job that it dead-letters, and no other failure', async (t) => {
  const { address, disque } = await single(t);
  const log = t.mock.method(console, 'error', () => {});
  const fail = () => Promise.reject(new RangeError('no'));
  const worker = new Worker(address).handle('raw', fail);
  const { id } = await worker.task('q', fail, { maxAttempts: 2, backoff: 1 }).enqueue();
  const raw = await disque.add('raw', 'x', { maxDeliveries: 3, backoff: 1 });
  const errors = serve(t, worker);
  await eventually(() => errors.length === 5, 'all attempts have failed');
  await worker.stop();
  const expected = [`${id} of q`, `${raw} of raw`].map(
    (job) => `disque-client: job ${job} is dead-lettered: RangeError: no`,
  );
  assert.deepEqual(log.mock.calls.map((call) => call.arguments[0]).sort(), expected.sort());
});

test('hooks see a time limit once, whether or not the task stops', async (t) => {
  const worker = new Worker((await single(t)).address);
  const seen = [];
  const release = latch();
  worker.around((job, next) => next().catch((error) => seen.push([job.queue, error.reason])));
  const options = { timeLimit: 10, maxAttempts: 1 };
  const handles = [
    await worker.task('obeys', (_, job) => once(job.signal, 'abort'), options).enqueue(),
    await worker.task('hangs', () => release, options).enqueue(),
  ];
  serve(t, worker);
  await eventually(() => seen.length === 2, 'the hooks have seen both');
  release.resolve();
  for (const handle of handles) await assert.rejects(handle.result(), /time limit/);
  await worker.stop();
  assert.deepEqual(seen, [
    ['obeys', 'time-limit'],
    ['hangs', 'time-limit'],
  ]);
});

for (const [name, hook] of Object.entries({
  'returns at once': (_, next) => void next(),
  'drops a derived promise': (_, next) => void next().catch(() => {}),
  'ends after the task': async (_, next) => (next(), await sleep(100)),
})) {
  test(`a task has its own outcome under a hook that ${name}, without awaiting next`, async (t) => {
    const worker = new Worker((await single(t)).address).around(hook);
    const run = async (fails) => (await sleep(10), fails ? Promise.reject(new RangeError('no')) : 'done');
    const task = worker.task('q', run, { maxAttempts: 1 });
    serve(t, worker);
    await assert.rejects((await task.enqueue(true)).result(), /RangeError: no/);
    assert.equal(await (await task.enqueue(false)).result(), 'done');
  });
}

test('a job that is given back at a shutdown leaves no timer of its limit', async (t) => {
  const { address, disque } = await single(t);
  await disque.add('q', 'x');
  const code = `
    import { Worker } from '${new URL('../src/index.js', import.meta.url)}';
    const worker = new Worker('${address}', { grace: 0, timeLimit: 600_000 });
    await worker.handle('q', () => new Promise(() => worker.stop())).run();`;
  const child = spawn(process.execPath, ['--input-type=module', '--eval', code], {
    stdio: 'ignore',
    timeout: 60_000,
    killSignal: 'SIGKILL',
  });
  assert.deepEqual(await once(child, 'exit'), [0, null]);
});
