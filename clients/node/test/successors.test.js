// A job has one successor. One that returns several, in any form, fails with the remedy.

import assert from 'node:assert/strict';
import { describe, test } from 'node:test';
import { setImmediate as nextTurn } from 'node:timers/promises';

import { GiveUp, Then, Worker } from '../src/index.js';
import { refuseNestedSuccessors } from '../src/successors.js';
import { capture } from '../src/testing.js';
import { single } from './setup.js';
import { serve } from './workers.js';

const REMEDY = /a job has one successor: enqueue the others, or return a callback over them with after/;

class Plan {
  constructor(steps) {
    this.steps = steps;
  }
}

/** Each gets a function that makes a successor. */
const FORMS = {
  array: (next) => [next(), next()],
  'array of one': (next) => [next()],
  'nested arrays': (next) => [1, [[[[[next()]]]]]],
  object: (next) => ({ count: 2, then: null, pages: { first: next() } }),
  set: (next) => new Set([next()]),
  map: (next) => new Map([['a', [next()]]]),
  iterator: (next) => [1, 2].values().map(next),
  iterable: (next) => ({ [Symbol.iterator]: () => [next()].values() }),
  instance: (next) => new Plan([next()]),
  promises: (next) => [1, 2].map(() => nextTurn().then(next)),
  'promises of promises': (next) => ({ all: Promise.resolve([nextTurn().then(next)]) }),
  settlements: (next) => Promise.allSettled([next()]),
  'result of a successor': (next) => new Then('page', 'x', { result: [next()] }),
};

describe('successors within a value', { concurrency: true, timeout: 120_000 }, () => {
  test('dead-letter the job of a task, of a chunk and of a handler', async (t) => {
    t.mock.method(console, 'error', () => {});
    const { address, disque } = await single(t);
    const worker = new Worker(address);
    const make = (form) => FORMS[form](() => disque.task('page').successor(1));
    const tasks = [
      worker.task('task', make),
      worker.task('chunk', (forms) => forms.map(make), { chunk: 20 }),
      disque.task('handler'),
    ];
    worker.handle('handler', (job) => make(job.json()));
    const whole = worker.task('whole', ([form]) => ({ all: make(form) }), { chunk: 1 });
    serve(t, worker);
    for (const task of [...tasks, whole]) {
      const error = task === whole ? /must return nothing, or 1 outcomes/ : REMEDY;
      const forms = Object.keys(FORMS);
      for (const [at, handle] of (await task.enqueueMany(forms)).entries())
        await assert.rejects(handle.result(), { name: 'JobFailed', error }, `${task.queue}: ${forms[at]}`);
    }
    assert.equal(await disque.length('page'), 0);
  });

  test('leave other values alone', async () => {
    const cyclic = { list: [] };
    cyclic.list.push(cyclic);
    const endless = Iterator.from({ next: () => ({ done: false, value: {} }) });
    const throwing = Object.defineProperty({}, 'a', { enumerable: true, get: assert.fail });
    const busy = new Plan({ pending: new Promise(() => {}), socket: new Plan(endless) });
    for (const value of [cyclic, endless, throwing, busy, new Date(), Buffer.from('x'), new Then('q', 'x')])
      assert.equal(refuseNestedSuccessors(value), value);
    const promises = [Promise.resolve(1)];
    assert.equal(await refuseNestedSuccessors(promises), promises);
    await assert.rejects(refuseNestedSuccessors([Promise.reject(new RangeError())]), RangeError);
  });
});

test('a promise that might become a successor is not awaited for ever', async (t) => {
  t.mock.timers.enable({ apis: ['setTimeout'] });
  const checked = refuseNestedSuccessors([new Promise(() => {})]);
  t.mock.timers.tick(30_000);
  await assert.rejects(checked, /a promise that is pending after 30000 ms: await it/);
});

test('a capture refuses the same values', async (t) => {
  const worker = new Worker('unused.invalid');
  const tasks = capture({ worker, eager: true });
  t.after(() => tasks.restore());
  const task = worker.task('q', (form) => FORMS[form](() => task.successor('unused')));
  for (const form of Object.keys(FORMS))
    await assert.rejects(task.enqueue(form), (error) => error instanceof GiveUp && REMEDY.test(error.message), form);
  const generator = worker.task('generator', () => [(function* () {})()]);
  await assert.rejects(generator.enqueue(), /Return a result or one successor/);
});
