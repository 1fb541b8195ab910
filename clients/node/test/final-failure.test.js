// A task's hook `onFinalFailure`. supervisor.test.js has the jobs that a supervisor dead-letters.

import assert from 'node:assert/strict';
import { test } from 'node:test';

import { z } from 'zod';

import { GiveUp, Worker } from '../src/index.js';
import { capture } from '../src/testing.js';
import { eventually } from './servers.js';
import { aborted, single } from './setup.js';
import { serve } from './workers.js';

const throwing = (error) => () => Promise.reject(error);

test('it is called once for each way to a dead letter, and for no other end', async (t) => {
  t.mock.method(console, 'error', () => {});
  const { address, disque } = await single(t);
  const worker = new Worker(address);
  const [calls, data] = [[], { at: new Date(7) }];
  const onFinalFailure = (given, error, job) => calls.push([job.queue, given, error.constructor.name]);
  const task = (name, run, options) =>
    worker.task(name, run, { backoff: 1, schema: z.object({ at: z.date() }), onFinalFailure, ...options });
  const last = await task('last', throwing(new RangeError()), { maxAttempts: 3 }).enqueue(data);
  task('foreign', throwing(new RangeError()), { maxAttempts: 2 });
  await disque.add('foreign', data);
  await task('gives-up', throwing(new GiveUp())).enqueue(data);
  await task('type', throwing(new RangeError()), { giveUpOn: RangeError }).enqueue(data);
  await task('slow', (_, job) => aborted(job), { timeLimit: 20, maxAttempts: 2 }).enqueue(data);
  await task('callback', () => {}).enqueue(data, { after: [last], onlyIfSucceeded: true });
  const recovers = await task('recovers', (_, job) => assert.equal(job.failures, 4)).enqueue(data);
  serve(t, worker);
  await recovers.result();
  await eventually(() => calls.length >= 6, 'the hooks have run');
  await worker.stop();
  assert.deepEqual(calls.sort(), [
    ['callback', data, 'GiveUp'],
    ['foreign', data, 'RangeError'],
    ['gives-up', data, 'GiveUp'],
    ['last', data, 'RangeError'],
    ['slow', data, 'JobAborted'],
    ['type', data, 'RangeError'],
  ]);
});

test('an error in it is reported and changes nothing', async (t) => {
  t.mock.method(console, 'error', () => {});
  const worker = new Worker((await single(t)).address, { concurrency: 1 });
  const task = worker.task('q', throwing(new GiveUp('no')), { onFinalFailure: throwing(new Error('hook')) });
  const errors = serve(t, worker);
  for (let n = 0; n < 2; n++) await assert.rejects((await task.enqueue()).result(), /dead: GiveUp: no/);
  await eventually(() => errors.length === 4, 'the errors are reported');
  assert.equal(errors.map(({ message }) => message).join(), 'no,hook,no,hook');
  assert.throws(() => worker.task('other', () => {}, { onFinalFailure: 'mark' }), /must be a function/);
});

test('a capture calls it, since it retries nothing', async (t) => {
  const [worker, calls, error] = [new Worker('unused.invalid'), [], new Error('no')];
  const tasks = capture({ worker });
  t.after(() => tasks.restore());
  await worker.task('q', throwing(error), { onFinalFailure: (...given) => calls.push(given.slice(0, 2)) }).enqueue(7);
  await assert.rejects(tasks.run(), error);
  assert.deepEqual(calls, [[7, error]]);
});
