// The option `rerun`. tests/clients/interoperation has the test of versions on three nodes.

import assert from 'node:assert/strict';
import { test } from 'node:test';

import { Then, Worker } from '../src/index.js';
import { capture } from '../src/testing.js';
import { eventually } from './servers.js';
import { infoNumber, single } from './setup.js';
import { serve } from './workers.js';

const RERUN = { key: 'k', rerun: true };

for (const mode of ['server', 'capture', 'eager capture']) {
  test(`${mode}: a change during a run causes another after it`, async (t) => {
    const worker = new Worker(mode === 'server' ? (await single(t)).address : 'unused.invalid');
    const [seen, handles] = [[], []];
    const task = worker.task('q', async (version) => {
      if (version === 1) for (const next of [2, 3]) handles.push(await task.enqueue(next, RERUN));
      seen.push(version);
    });
    const tasks = mode === 'server' ? void serve(t, worker) : capture({ worker, eager: mode !== 'capture' });
    t.after(() => tasks?.restore());
    const first = await task.enqueue(1, RERUN);
    await tasks?.run();
    await first.result();
    await handles[1].result();
    assert.deepEqual([seen, (await handles[0].status()).state], [[1, 3], 'cancelled']);
  });
}

test('capture: with replace, a change after a run replaces the one from during that run', async (t) => {
  const [worker, seen] = [new Worker('unused.invalid'), []];
  const task = worker.task('q', (version) => seen.push(version) === 1 && task.enqueue(2), { ...RERUN, replace: true });
  const tasks = capture({ worker });
  t.after(() => tasks.restore());
  await task.enqueue(1);
  await worker.task('later', () => task.enqueue(3)).enqueue();
  await tasks.run();
  assert.deepEqual(seen, [1, 3]);
});

test('a burst causes two runs, or one with replace', async (t) => {
  const { disque } = await single(t);
  for (const [replace, expected] of [
    [false, ['1', '4']],
    [true, ['4']],
  ]) {
    for (const body of '1234') await disque.add('q', body, { ...RERUN, replace });
    const bodies = [];
    for (let jobs; (jobs = await disque.fetch('q', { count: 10, timeout: 0 })).length > 0; await jobs[0].ack())
      bodies.push(jobs.map(({ text }) => text).join());
    assert.deepEqual(bodies, expected);
  }
});

test("every job has the options and the caller's group", async (t) => {
  const { disque } = await single(t);
  await disque.add('q', '1', RERUN);
  const id = await disque.add('q', '2', { ...RERUN, group: 'g', delay: 60_000, attributes: { a: 'b' } });
  const { key, group, delay, attributes } = await disque.show(id);
  assert.deepEqual([key, group, delay, attributes], ['disque-rerun:1:k', 'g', 60, ['a', 'b']]);
});

test('the longest key fits the prefix of a second run', async (t) => {
  const { disque } = await single(t);
  const key = `${'é'.repeat(504)}k`;
  await disque.add('q', '1', { key, rerun: true });
  assert.equal((await disque.show(await disque.add('q', '2', { key, rerun: true }))).key, `disque-rerun:1:${key}`);
});

test('a change replaces a run that waits for its retry', async (t) => {
  const { address, disque } = await single(t);
  const worker = new Worker(address);
  const run = (version) => (version === 1 ? Promise.reject(new Error('no')) : version);
  const task = worker.task('q', run, { ...RERUN, backoff: 3_600_000 });
  serve(t, worker);
  const failing = await task.enqueue(1);
  await eventually(async () => (await disque.show(failing.id)).nacks === 1, 'it has failed');
  assert.equal(await (await task.enqueue(2)).result({ timeout: 20_000 }), 2);
});

test('what cannot work is refused before any job is added', async (t) => {
  const { address, disque } = await single(t);
  const worker = new Worker(address);
  t.after(() => worker.disque.close());
  const task = worker.task('q', () => {}, RERUN);
  const member = task.handle('D-00000000-000000000000000000000000-0001');
  for (const [options, message] of [
    [{ window: 60_000 }, /with window/],
    [{ prepared: 60_000 }, /with prepared/],
    [{ barrier: true }, /with barrier/],
    [{ asynchronous: true }, /with asynchronous/],
    [{ key: null }, /needs a key/],
    [{ key: 'é'.repeat(505) }, /1009 bytes/],
  ]) {
    await assert.rejects(disque.add('q', 'x', { ...RERUN, ...options }), { name: 'TypeError', message });
    await assert.rejects(task.enqueue(null, options), { name: 'TypeError', message });
  }
  await assert.rejects(disque.add('q', 'x', { ...RERUN, retry: 0 }), /lease of 0/);
  await assert.rejects(task.enqueue(null, { lease: 0 }), /lease of 0/);
  await assert.rejects(disque.add('q', 'x', { ...RERUN, after: [member.id] }), /with after/);
  await assert.rejects(task.enqueue(null, { after: [member] }), /with after/);
  for (const call of [
    () => task.enqueueMany([null]),
    () => task.successor(),
    () => worker.schedule(task, { every: 60_000 }),
    () => disque.addMany('q', ['x'], { rerun: true }),
    () => new Then('q', 'x', RERUN),
    () => disque.setSchedule('s', { every: 60_000, queue: 'q', body: 'x', ...RERUN }),
  ])
    await assert.rejects(async () => call(), /for a single job/);
  assert.equal(await infoNumber(disque, 'registered_jobs'), 0);
  assert.equal((await task.enqueueMany([1, 2], { key: null, rerun: false })).length, 2);
});
