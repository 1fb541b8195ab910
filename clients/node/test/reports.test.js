// What workers and handles say about jobs: errors, dead letters and states.

import assert from 'node:assert/strict';
import { test } from 'node:test';

import { Worker } from '../src/index.js';
import { single } from './setup.js';
import { serve } from './workers.js';

test('a thrown object and an AggregateError keep their contents', async (t) => {
  const worker = new Worker((await single(t)).address);
  const cases = [
    [{ status: 502, body: { code: 'busy' } }, /^Error: .*status: 502, body: \{ code: 'busy' \}/],
    [{ message: 'declined', code: 51 }, /^Error: .*message: 'declined', code: 51/],
    [new AggregateError([new RangeError('first'), { code: 2 }]), /^AggregateError: \[RangeError: first; Error: \{ code: 2 \}\]\n +at /],
    [new TypeError('fetch failed', { cause: new AggregateError([new Error('ECONNREFUSED')]) }), /\nCaused by AggregateError: \[Error: ECONNREFUSED\]/],
    ['text', /^Error: text$/],
  ];
  const task = worker.task('q', (index) => Promise.reject(cases[index][0]), { maxAttempts: 1 });
  serve(t, worker);
  for (const [index, [, error]] of cases.entries()) await assert.rejects((await task.enqueue(index)).result(), { error });
  await assert.rejects((await task.enqueue(0, { lease: 0 })).result(), /status: 502/);
});

test('a task is prepared until it is committed', async (t) => {
  const { disque } = await single(t);
  const handle = await disque.task('q').enqueue(null, { prepared: 600_000 });
  assert.equal((await handle.status()).state, 'prepared');
  await disque.enqueue(handle.id);
  assert.equal((await handle.status()).state, 'waiting');
});
