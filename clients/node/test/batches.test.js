// Batches of tasks with another task as their callback.

import assert from 'node:assert/strict';
import { describe, test } from 'node:test';

import { GiveUp, Worker } from '../src/index.js';
import { cluster } from './servers.js';
import { client, latch, single } from './setup.js';
import { serve } from './workers.js';

describe('batches', { concurrency: 4, timeout: 120_000 }, () => {
  test('a callback runs once, when its members of any task have ended in any way', async (t) => {
    const nodes = await cluster(t, 3);
    const worker = new Worker(nodes[0].address);
    const release = latch();
    const hooked = [];
    worker.around((job, next) => (job.queue === 'sum' && hooked.push(job.json()), next()));
    worker.task('double', (number) => (number === 0 ? release.then(() => 0) : 2 * number));
    worker.task('broken', () => Promise.reject(new GiveUp('no')));
    worker.task('sum', async (name, job) => {
      const results = await Promise.all(job.batch.map((handle) => handle.result().catch((error) => error.name)));
      return [name, results.length, results.slice(0, 3), results.at(-1)];
    });
    serve(t, worker);
    const disque = client(t, nodes[1].address);
    const members = [
      ...(await disque.task('double').enqueueMany(Array(600).keys())),
      await disque.task('broken').enqueue(),
    ];
    const callback = await disque
      .task('sum')
      .enqueue('total', { after: members, onlyIfSucceeded: false, maxAttempts: 1 });
    await members
      .at(-1)
      .result()
      .catch(() => {});
    assert.equal((await callback.status()).state, 'delayed');
    release.resolve();
    assert.deepEqual([await callback.result(), hooked], [['total', 601, [0, 2, 4], 'JobFailed'], ['total']]);
  });

  test('members that no node remembers have ended, as have those of an empty batch', async (t) => {
    const nodes = await cluster(t, 3);
    const worker = new Worker(nodes[0].address);
    const task = worker.task('q', (_, job) => job.batch.length);
    const fanOut = worker.task('fan-out', () => task.successor(null, { after: [forgotten], onlyIfSucceeded: false }));
    const forgotten = task.handle('D-00000000-AAAAAAAAAAAAAAAAAAAAAA-_-05a1');
    const chained = latch();
    worker.around(async (job, next) => (await next(), job.batch.length > 0 && chained.resolve(job.batch[0].id)));
    serve(t, worker);
    assert.equal(await (await task.enqueue(null, { after: [] })).result(), 0);
    await fanOut.enqueue();
    assert.equal(await chained, forgotten.id);
    await assert.rejects(task.enqueue(null, { after: [Promise.resolve(forgotten)] }), /await/);
  });

  test('a barrier waits for its group in its own queue, whichever process has enqueued the jobs', async (t) => {
    const { address, disque } = await single(t);
    const states = [];
    for (const [at, producer] of [disque, client(t, address)].entries()) {
      const [group, queue] = [`group ${at}`, `finish ${at}`];
      await producer.task('member').enqueue(null, { group });
      const earlier = await producer.task(queue).enqueue(null, { group, delay: 600_000 });
      await disque.task(queue).enqueue(null, { group, barrier: true });
      states.push((await disque.fetch(queue, { timeout: 0 })).length);
      await earlier.cancel();
      states.push((await disque.fetch(queue)).length);
    }
    assert.deepEqual(states, [0, 1, 0, 1]);
  });

  test('data that looks like a callback or a barrier stays data', async (t) => {
    const { address } = await single(t);
    const worker = new Worker(address);
    const echo = worker.task('echo', (data) => data);
    serve(t, worker);
    for (const data of [{ $barrier: true }, { $body: 1, $after: [] }, { $after: [], $body: { $barrier: true } }]) {
      assert.deepEqual(await (await echo.enqueue(data)).result(), data);
    }
  });
});
