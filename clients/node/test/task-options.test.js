// The options that say how a worker runs a task: its concurrency, which errors are retried, and the prefix of its queue.

import assert from 'node:assert/strict';
import { describe, test } from 'node:test';

import { TryAgain, Worker } from '../src/index.js';
import { eventually } from './servers.js';
import { aborted, infoNumber, latch, single } from './setup.js';
import { serve } from './workers.js';

describe('task options', { concurrency: 4, timeout: 120_000 }, () => {
  test("a task's concurrency leaves its other jobs in the queue, and slots to other tasks", async (t) => {
    const { address, disque } = await single(t);
    const worker = new Worker(address, { concurrency: 4 });
    const release = latch();
    let [running, most] = [0, 0];
    const encode = async () => {
      most = Math.max(most, ++running);
      await release;
      await disque.length('video');
      running--;
    };
    const videos = await worker.task('video', encode, { concurrency: 2 }).enqueueMany(Array(30).fill(null));
    const mail = worker.task('mail', () => 'sent');
    serve(t, worker);
    await eventually(() => running === 2, 'two videos run');
    assert.deepEqual([await (await mail.enqueue()).result(), await disque.length('video')], ['sent', 28]);
    release.resolve();
    await Promise.all(videos.map((handle) => handle.result()));
    assert.equal(most, 2);
    assert.throws(() => worker.task('odd', () => {}, { concurrency: 0.5 }), /positive whole number/);
  });

  test('a place that frees up is filled while another fetch waits', async (t) => {
    const { address, disque } = await single(t);
    const worker = new Worker(address);
    const fetch = worker.disque.fetch.bind(worker.disque);
    worker.disque.fetch = (queues, options) => fetch(queues, { ...options, timeout: 600_000 });
    const release = latch();
    const handles = await worker.task('one', () => release, { concurrency: 1 }).enqueueMany([1, 2, 3]);
    worker.task('idle', () => {});
    serve(t, worker);
    await eventually(async () => (await infoNumber(disque, 'blocked_clients')) === 1, 'it waits for the other task');
    release.resolve('done');
    assert.equal(await handles[2].result({ timeout: 20_000 }), 'done');
  });

  test('retryOn and giveUpOn choose the errors that are retried', async (t) => {
    const { address } = await single(t);
    class Outage extends Error {}
    class Banned extends Outage {}
    const worker = new Worker(address);
    const cases = [
      [{ retryOn: [Outage] }, () => Promise.reject(new Banned('no')), 3],
      [{ retryOn: Outage }, () => Promise.reject(new RangeError('no')), 1],
      [{ retryOn: Outage, giveUpOn: Banned }, () => Promise.reject(new Banned('no')), 1],
      [{ giveUpOn: [Banned] }, () => Promise.reject(new Outage('no')), 3],
      [{ giveUpOn: Error }, () => Promise.reject(new TryAgain('busy')), 3],
      [{ retryOn: [], timeLimit: 10 }, (_, job) => aborted(job), 3],
    ];
    const handles = await Promise.all(
      cases.map(([options, run], n) => worker.task(`q${n}`, run, { maxAttempts: 3, backoff: 1, ...options }).enqueue()),
    );
    serve(t, worker);
    await Promise.all(handles.map((handle) => assert.rejects(handle.result(), { reason: 'dead' })));
    const statuses = await Promise.all(handles.map((handle) => handle.status()));
    assert.deepEqual(
      statuses.map(({ attempt }) => attempt),
      cases.map(([, , attempts]) => attempts),
    );
    assert.match(statuses[1].error, /^RangeError: no\n +at /);
    assert.throws(() => worker.task('odd', () => {}, { retryOn: () => true }), /error class/);
  });

  test("the queue's policy wins over a default, and a stated option over the policy", async (t) => {
    const { address, disque } = await single(t);
    await disque.setPolicy('*', { maxDeliveries: 7, backoff: 1 });
    const worker = new Worker(address);
    const fail = () => Promise.reject(new Error('no'));
    const handles = [
      await worker.task('default', fail).enqueue(),
      await worker.task('stated', fail, { maxAttempts: 5 }).enqueue(),
    ];
    serve(t, worker);
    for (const handle of handles) await assert.rejects(handle.result(), { reason: 'dead' });
    assert.deepEqual(await Promise.all(handles.map(async (handle) => (await handle.status()).attempt)), [7, 5]);
  });

  test('queuePrefix applies to tasks, which can still be chosen by their names', async (t) => {
    const { address, disque } = await single(t);
    const worker = new Worker(address, { queuePrefix: 'shop:' }).handle('raw', (job) => job.queue);
    const [a, b] = ['a', 'b'].map((name) => worker.task(name, (_, job) => job.queue));
    await b.enqueue();
    worker.run({ only: ['a', 'raw'] });
    t.after(() => worker.stop());
    assert.deepEqual(
      [await (await a.enqueue()).result(), String(await disque.call('raw', 'x')), await disque.length('shop:b')],
      ['shop:a', 'raw', 1],
    );
  });
});
