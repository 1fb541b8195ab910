// Batches that grow, with their progress and their cancellation. Each test runs with a cluster and within a capture.

import assert from 'node:assert/strict';
import { describe, test } from 'node:test';
import { isDeepStrictEqual } from 'node:util';

import { GiveUp, Worker } from '../src/index.js';
import { capture } from '../src/testing.js';
import { cluster, eventually } from './servers.js';
import { aborted, client, latch } from './setup.js';
import { serve } from './workers.js';

const numbers = (count) => [...Array(count).keys()];
const countsOf = (counts) => {
  const total = Object.values(counts).reduce((sum, count) => sum + count);
  return { total, open: 0, succeeded: 0, failed: 0, cancelled: 0, unknown: 0, ...counts };
};

async function assertProgress(handle, members, descendants = members) {
  const expected = { ...countsOf(members), descendants: countsOf(descendants), isPartial: false };
  let batch;
  const agrees = async () => isDeepStrictEqual(({ batch } = await handle.status()).batch, expected);
  await eventually(agrees, 'the counts agree').catch(() => assert.deepEqual(batch, expected));
}

const reaches = (handle, state) => eventually(async () => (await handle.status()).state === state, `it is ${state}`);

/** `start` begins to run the jobs. `elsewhere` returns the same handle at another node. */
const SETUPS = {
  async 'with a cluster'(t) {
    const nodes = await cluster(t, 2);
    const [worker, other] = [new Worker(nodes[0].address), client(t, nodes[1].address)];
    return { worker, start: () => serve(t, worker), elsewhere: ({ queue, id }) => other.task(queue).handle(id) };
  },
  'within a capture'(t) {
    const worker = new Worker('unused.invalid');
    const tasks = capture({ worker });
    t.after(() => tasks.restore());
    // `run` rejects for each job that fails.
    const start = (left = 10) => void tasks.run().catch((error) => (left ? start(left - 1) : assert.ifError(error)));
    return { worker, start, elsewhere: (handle) => handle };
  },
};

/** Enqueues 6 documents of 10 pages. The page after the first 13 waits for the gate. */
async function enqueueImport(worker) {
  const [gate, runs] = [latch(), { pages: 0 }];
  const sum = async (_, { batch }) => (await Promise.all(batch.map((each) => each.result()))).length;
  const page = worker.task('page', async () => void (++runs.pages === 14 && (await gate)), { concurrency: 1 });
  const merge = worker.task('merge', sum);
  const split = worker.task('split', async () => merge.successor(null, { after: await page.enqueueMany(numbers(10)) }));
  const report = worker.task('report', () => runs.pages);
  return { gate, runs, callback: await report.enqueue(null, { after: await split.enqueueMany(numbers(6)) }) };
}

for (const [name, setUp] of Object.entries(SETUPS)) {
  describe(`a batch ${name}`, { timeout: 120_000 }, () => {
    test('waits for all descendants, counts them, and keeps the final counts', async (t) => {
      const { worker, start, elsewhere } = await setUp(t);
      const { gate, callback } = await enqueueImport(worker);
      await assertProgress(elsewhere(callback), { open: 6 });
      start();
      await assertProgress(elsewhere(callback), { open: 5, succeeded: 1 }, { open: 52, succeeded: 14 });
      const [{ handle: merge }] = await Array.fromAsync(elsewhere(callback).members({ state: 'succeeded' }));
      const pages = await Array.fromAsync(merge.members());
      assert.deepEqual([merge.queue, await merge.result(), pages.length], ['merge', 10, 10]);
      gate.resolve();
      await reaches(callback, 'succeeded');
      assert.equal(await callback.result(), 60);
      await assertProgress(elsewhere(callback), { succeeded: 6 }, { succeeded: 66 });
    });

    test('is cancelled with all descendants', async (t) => {
      const { worker, start, elsewhere } = await setUp(t);
      const { gate, runs, callback } = await enqueueImport(worker);
      start();
      await assertProgress(callback, { open: 5, succeeded: 1 }, { open: 52, succeeded: 14 });
      await eventually(() => runs.pages === 14, 'a page waits');
      assert.equal(await elsewhere(callback).cancel({ batch: true }), true);
      await reaches(callback, 'cancelled');
      await assertProgress(callback, { cancelled: 5, succeeded: 1 }, { cancelled: 52, succeeded: 14 });
      const later = await worker.disque.task('page').enqueue();
      gate.resolve();
      await reaches(later, 'succeeded');
      assert.equal(runs.pages, 15);
    });

    test('cancels the parts that a member adds after its cancellation', async (t) => {
      const { worker, start } = await setUp(t);
      const [hasBegun, parts] = [latch(), latch()];
      const [page, merge] = [worker.task('page', () => {}), worker.task('merge', () => {})];
      const split = worker.task('split', async (_, job) => {
        hasBegun.resolve();
        await aborted(job);
        parts.resolve(await page.enqueueMany([1, 2], { delay: 600_000 }));
        return merge.successor(null, { after: await parts });
      });
      const callback = await merge.enqueue(null, { after: [await split.enqueue()] });
      const errors = start() ?? [];
      await hasBegun;
      await callback.cancel({ batch: true });
      for (const part of await parts) await reaches(part, 'cancelled');
      assert.deepEqual(errors, []);
    });

    test('names its first failed member, lists members by state, and calls the hook', async (t) => {
      t.mock.method(console, 'error', () => {});
      const { worker, start, elsewhere } = await setUp(t);
      const [hooked, runs] = [latch(), []];
      const check = worker.task('check', (isFine) => isFine || new GiveUp('no'));
      const onFinalFailure = (data, error) => hooked.resolve([data, error.constructor, error.message]);
      const report = worker.task('report', () => runs.push('report'), { onFinalFailure });
      const after = await check.enqueueMany([true, false, false, true]);
      await after[3].cancel();
      const callback = elsewhere(await report.enqueue('data', { after }));
      start();
      const [data, type, message] = await hooked;
      await reaches(callback, 'failed');
      assert.deepEqual([data, type, runs, (await callback.status()).error], ['data', GiveUp, [], message]);
      assert.equal(message, `the member ${after[1].id} of check has not succeeded: dead`);
      await assertProgress(callback, { succeeded: 1, failed: 2, cancelled: 1 });
      const list = (options) => Array.fromAsync(callback.members(options), ({ id, state }) => [id, state]);
      const all = ['succeeded', 'failed', 'failed', 'cancelled'].map((state, at) => [after[at].id, state]);
      assert.deepEqual([await list(), await list({ state: 'failed' })], [all, all.slice(1, 3)]);
      await assert.rejects(list({ state: 'dead' }), /one of open, succeeded, failed, cancelled, unknown, not dead/);
      await assert.rejects(Array.fromAsync(report.handle('gone').members()), { name: 'ResultExpired' });
    });

    test('refuses a repeat with a new member', async (t) => {
      const { worker } = await setUp(t);
      t.after(() => worker.disque.close());
      const [load, report] = [worker.task('load', () => {}), worker.task('report', () => {})];
      const enqueue = async (keys) =>
        (await report.enqueue(null, { key: 'run', window: 600_000, after: await load.enqueueMany(keys, { keys }) })).id;
      const id = await enqueue(['a', 'b']);
      assert.deepEqual([await enqueue(['a', 'b']), await enqueue(['b'])], [id, id]);
      await assert.rejects(enqueue(['a', 'b', 'c']), {
        name: 'Refused',
        code: 'ERR',
        message: /does not wait for all of these members; use another key/,
      });
    });

    test('keeps its place in a group', async (t) => {
      const { worker, start } = await setUp(t);
      const runs = [];
      const [last, step] = ['last', 'step'].map((queue) => worker.task(queue, (data) => void runs.push(data)));
      const first = worker.task('first', () => last.successor('member'));
      await step.enqueue('callback', { group: 'g', after: [await first.enqueue()] });
      const later = await step.enqueue('later', { group: 'g' });
      start();
      await reaches(later, 'succeeded');
      assert.deepEqual(runs, ['member', 'callback', 'later']);
    });

    test('fails a member whose successor would wait for its callback', async (t) => {
      t.mock.method(console, 'error', () => {});
      const { worker, start } = await setUp(t);
      const report = worker.task('report', () => {});
      const cycle = worker.task('cycle', () => report.successor(null, { after: [callback] }), { maxAttempts: 1 });
      const member = await cycle.enqueue();
      const callback = await report.enqueue(null, { after: [member] });
      start();
      await reaches(callback, 'failed');
      assert.match((await member.status()).error, /^Refused: ERR The successor would wait for a job that waits for it/);
    });
  });
}
