// The format of a task's job, with the examples that all packages share.

import assert from 'node:assert/strict';
import { readFileSync } from 'node:fs';
import { describe, test } from 'node:test';

import { z } from 'zod';

import { Worker } from '../src/index.js';
import { eventually } from './servers.js';
import { single } from './setup.js';
import { serve } from './workers.js';

const GUIDES = process.env.DISQUE_MANUAL ?? new URL('../../../docs/guides', import.meta.url).pathname;
const EXAMPLES = JSON.parse(readFileSync(`${GUIDES}/../../tests/clients/task-format.json`, 'utf8'));
const WAITS = 'waits for a newer worker';

/** Resolves to the job's result, to `WAITS`, or to why it has ended. */
async function fateOf(disque, id) {
  let fate;
  const isKnown = async () => {
    const [{ state, reason, result }] = await disque.wait(id, { timeout: 1 });
    if (state === 'done') return (fate = result ? JSON.parse(result) : reason);
    return /^NeedsNewerWorker/.test((await disque.show(id))['last-error']) && (fate = WAITS);
  };
  await eventually(isKnown, 'a worker has seen the job');
  return fate;
}

describe('the format of tasks', { concurrency: 4, timeout: 120_000 }, () => {
  test('the examples', async (t) => {
    const { address, disque } = await single(t);
    const worker = new Worker(address);
    worker.task('any', (data) => data);
    worker.task('without-to', (data) => data, { schema: z.object({ n: z.number() }) });
    worker.task('without-n', (data) => data, { schema: z.object({ to: z.string() }) });
    serve(t, worker);
    for (const { about, task_format: format, key, body, data, unset, is_task: isTask, ...rest } of EXAMPLES) {
      const words = ['KEEP', 60, ...(format ? ['TASKFORMAT', format] : []), ...(key ? ['DEDUP', key] : [])];
      const fateIn = async (queue) => {
        const id = String(await disque.command('ADDJOB', queue, body, 1000, ...words));
        return await fateOf(disque, id).finally(() => disque.cancel(id));
      };
      await t.test(about, async () => {
        assert.deepEqual(await fateIn('any'), rest.needs_newer_worker ? WAITS : data);
        assert.deepEqual(await fateIn('without-to'), isTask ? WAITS : { n: data.n });
        // No release of this package has read unset fields from white space, so such a field counts as set.
        if (unset) assert.deepEqual(await fateIn('without-n'), body.includes(' \t ') ? WAITS : { to: data.to });
      });
    }
  });

  test('every job of a task has the marker and a plain body, and no other job has the marker', async (t) => {
    const { address, disque } = await single(t);
    const worker = new Worker(address);
    const task = worker.task('q', () => {}, { schema: z.object({ n: z.number() }), attributes: { a: 'b' } });
    const running = worker.schedule(task, { cron: '@yearly', data: { n: 0 } }).run();
    await eventually(() => disque.schedule('disque-task:q'), 'the schedule is set');
    await Promise.all([worker.stop(), running]);
    const producer = disque.task('q', { schema: z.object({ n: z.number() }), attributes: { a: 'b' } });
    await disque.runSchedule('disque-task:q');
    await producer.enqueue({ n: 1 }, { maxAttempts: 5, lease: 300_000 });
    await producer.enqueue({ n: 2 }, { key: 'k' });
    await producer.enqueue({ n: 3 }, { key: 'r', rerun: true });
    await producer.enqueueMany([{ n: 4 }, { n: 5 }]);
    await disque.chain(await disque.add('first', 'x'), producer.successor({ n: 6 }));
    await disque.enqueue((await producer.enqueue({ n: 7 }, { prepared: 60_000 })).id);
    await disque.add('q', { n: 8 });
    const rows = await disque.command('GETJOB', 'COUNT', 20, 'WITHATTRS', 'WITHTASKFORMAT', 'FROM', 'q');
    assert.deepEqual(
      rows.map((row) => `${row[2]}:${row.at(-1)}`).sort(),
      Array.from({ length: 9 }, (_, n) => `{"n":${n}}:${n < 8 ? 1 : 0}`),
    );
    assert.doesNotMatch(String(rows), /disque-options/);
  });

  test("null asks for the server's default instead of that of tasks", async (t) => {
    const { disque } = await single(t);
    const settings = async (options) => {
      const { id } = await disque.task('q').enqueue(1, options);
      const shown = await disque.show(id);
      return [shown['delivery-limit'], shown['default-backoff'], shown.retry, shown.keep || 0];
    };
    assert.deepEqual(await settings(), [14, '1s..1h', 60, 3600]);
    const nulls = { maxAttempts: null, backoff: null, lease: null, keep: null };
    assert.deepEqual(await settings(nulls), [0, 'default', 300, 0]);
  });

  test('data that does not fit waits if the job has the marker or a key, whatever the policy', async (t) => {
    const { address, disque } = await single(t);
    await disque.setPolicy('q', { maxDeliveries: 3, keep: 60_000 });
    const worker = new Worker(address);
    worker.task('q', () => {}, { schema: z.number() });
    serve(t, worker);
    const ids = [
      (await disque.task('q').enqueueMany(['text']))[0].id,
      await disque.add('q', '"text"', { key: 'order-7' }),
      await disque.add('q', '"text"', { maxDeliveries: 5 }),
      await disque.add('q', '"text"'),
    ];
    assert.deepEqual(await Promise.all(ids.map((id) => fateOf(disque, id))), [WAITS, WAITS, WAITS, 'dead']);
  });
});
