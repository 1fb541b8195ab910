// Tests of an application's tasks without a server.

import assert from 'node:assert/strict';
import { test } from 'node:test';

import { z } from 'zod';

import { Worker } from '../src/index.js';
import { capture } from '../src/testing.js';

function setUp(t, options) {
  const worker = new Worker('unused.invalid');
  const tasks = capture({ worker, ...options });
  t.after(() => tasks.restore());
  return { worker, tasks };
}

test('jobs are recorded, and run later through JSON, the schema and the hooks', async (t) => {
  const { worker, tasks } = setUp(t);
  const hooked = [];
  worker.around((job, next) => (hooked.push(job.queue), next()));
  const remind = worker.task('remind', ({ at }, job) => (job.progress('half'), { at, year: at.getUTCFullYear() }), {
    schema: z.object({ at: z.date() }),
  });
  const at = new Date('2027-03-01T08:00:00Z');
  const handle = await worker.disque.task('remind').enqueue({ at }, { delay: 5000 });
  assert.deepEqual(
    [tasks.dataOf(remind), tasks.enqueued[0].options.delay, hooked],
    [[{ at: at.toISOString() }], 5000, []],
  );
  await assert.rejects(handle.result(), /has not run/);
  await tasks.run();
  await tasks.run();
  assert.deepEqual(
    [await remind.handle(handle.id).result(), hooked],
    [{ at: at.toISOString(), year: 2027 }, ['remind']],
  );
  assert.deepEqual(await handle.status(), { state: 'succeeded', progress: 'half', attempt: 0, error: null, why: null });
});

for (const eager of [false, true]) {
  test(`successors and callbacks run, ${eager ? 'eagerly' : 'on demand'}`, async (t) => {
    const { worker, tasks } = setUp(t, { eager });
    const totals = [];
    const double = worker.task('double', (number) => 2 * number);
    const sum = worker.task(
      'sum',
      async (_, job) => void totals.push(await Promise.all(job.batch.map((handle) => handle.result()))),
    );
    await worker
      .task('split', async (numbers) => sum.successor(null, { after: await double.enqueueMany(numbers) }))
      .enqueue([1, 2]);
    if (!eager) await tasks.run();
    assert.deepEqual(
      [totals, tasks.enqueued.map(({ queue }) => queue)],
      [[[2, 4]], ['split', 'double', 'double', 'sum']],
    );
  });
}

test('errors reach the test, and nothing is retried', async (t) => {
  const { worker, tasks } = setUp(t);
  const handle = await worker.task('fails', () => Promise.reject(new RangeError('no'))).enqueue();
  await worker.task('opaque', () => new Map()).enqueue();
  worker.task('strict', () => {}, { schema: z.number() });
  await worker.disque.task('strict').enqueue('text');
  await worker.disque.task('elsewhere').enqueue();
  for (const expected of [RangeError, /Map cannot be sent/, /does not fit/, /pass its worker/])
    await assert.rejects(tasks.run(), expected);
  await assert.rejects(handle.result(), { name: 'JobFailed', error: /^RangeError: no/ });
  await assert.rejects(worker.disque.task('q').enqueue(new Set()), /Set cannot be sent/);
});

test('keys deduplicate, a cancelled job does not run, and only one capture is active', async (t) => {
  const { worker, tasks } = setUp(t);
  const ran = [];
  const task = worker.task('q', (name) => void ran.push(name));
  for (const name of ['first', 'duplicate']) await task.enqueue(name, { key: 'a' });
  for (const name of ['draft', 'final']) await task.enqueue(name, { key: 'b', replace: true });
  await (await task.enqueue('cancelled')).cancel();
  await tasks.run();
  assert.deepEqual(ran, ['first', 'final']);
  assert.throws(() => capture(), /already captured/);
});

for (const eager of [false, true]) {
  test(`a job with replace follows the running one, ${eager ? 'eagerly' : 'on demand'}`, async (t) => {
    const { worker, tasks } = setUp(t, { eager });
    const [ran, options] = [[], { key: 'k', replace: true }];
    const task = worker.task('q', async (name) => {
      if (name === 'old') await task.enqueue('new', options);
      ran.push(name);
    });
    await task.enqueue('old', options);
    if (!eager) await tasks.run();
    assert.deepEqual(ran, ['old', 'new']);
  });
}

test('a prepared task is committed and cancelled without a server', async (t) => {
  const { worker, tasks } = setUp(t);
  const [{ disque }, ran] = [worker, []];
  const task = worker.task('q', (number) => void ran.push(number), { prepared: 30_000 });
  const [committed, dropped] = await Promise.all([0, 1].map((number) => task.enqueue(number)));
  assert.equal(await disque.cancel(dropped.id), 1);
  assert.equal(await disque.enqueue(committed.id, dropped.id), 1);
  await tasks.run();
  assert.deepEqual(ran, [0]);
});

for (const eager of [false, true]) {
  test(`a prepared task runs if the test replaces its commit, ${eager ? 'eagerly' : 'on demand'}`, async (t) => {
    const { worker, tasks } = setUp(t, { eager });
    const [{ disque }, ran] = [worker, []];
    t.mock.method(disque, 'enqueue', async () => 1);
    const handle = await worker.task('q', (number) => void ran.push(number)).enqueue(17, { prepared: 30_000 });
    await disque.enqueue(handle.id);
    if (!eager) await tasks.run();
    assert.deepEqual(ran, [17]);
  });
}

test('a failed task is not cancelled, but can be discarded', async (t) => {
  const { worker, tasks } = setUp(t);
  const handle = await worker.task('q', () => Promise.reject(new RangeError('no'))).enqueue();
  await assert.rejects(tasks.run(), RangeError);
  const outcomes = await Promise.all([false, true, true].map((discard) => handle.cancel({ discard })));
  assert.deepEqual(outcomes, [false, true, false]);
});

test('a plain job is refused instead of reaching a server', async (t) => {
  const { disque } = setUp(t).worker;
  for (const call of [() => disque.add('q', 'x'), () => disque.addMany('q', ['x']), () => disque.call('q', 'x')])
    await assert.rejects(call, /refuses a plain job for q/);
});
