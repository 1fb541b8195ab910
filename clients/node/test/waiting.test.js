// Why a job waits, and how long a debounced one does at most.

import assert from 'node:assert/strict';
import { describe, test } from 'node:test';

import { Worker } from '../src/index.js';
import { fields } from '../src/replies.js';
import { capture } from '../src/testing.js';
import { eventually } from './servers.js';
import { single } from './setup.js';
import { serve } from './workers.js';

const HOUR = 3_600_000;

describe('a waiting job', { concurrency: true, timeout: 120_000 }, () => {
  test("has the server's reason in its status", async (t) => {
    const { disque } = await single(t);
    const task = disque.task('q');
    const at = new Date('2027-01-01T00:00:00Z').setFullYear(new Date().getFullYear() + 1);
    const member = await task.enqueue(null, { group: 'g' });
    await disque.pauseFor('paused', HOUR);
    const cases = [
      [member, 'no-worker', null],
      [await task.enqueue(null, { group: 'g' }), 'group', member.id],
      [await task.enqueue(null, { after: [member] }), 'members', member.id],
      [await task.enqueue(null, { prepared: HOUR }), 'commit', null],
      [await task.enqueue(null, { at: new Date(at) }), 'delay', null],
      [await disque.task('paused').enqueue(), 'pause', 'paused'],
    ];
    for (const [handle, reason, on] of cases) {
      const [{ why }, shown] = [await handle.status(), fields(await disque.command('SHOW', handle.id, 'GLOBAL'))];
      assert.deepEqual([why.reason, why.on, typeof why.text], [reason, on, 'string']);
      assert.equal(why.until instanceof Date, ['delay', 'pause'].includes(reason), reason);
      if (why.until) assert.equal(why.until.getTime(), shown['wait-until']);
      else assert.equal(why.text, shown['wait-text']);
    }
    const [job] = await disque.fetch('q');
    assert.equal((await member.status()).why, null);
    await job.ack();
    assert.deepEqual([(await member.status()).why, (await task.handle('gone').status()).why], [null, null]);
  });

  test('runs under steady edits if it has maxWait', async (t) => {
    const worker = new Worker((await single(t)).address);
    const runs = [];
    const task = worker.task('q', (data) => void runs.push(data), { delay: HOUR, replace: true });
    serve(t, worker);
    let edits = 0;
    await eventually(async () => {
      await task.enqueue('without', { key: 'a' });
      await task.enqueue(++edits, { key: 'b', maxWait: 1000 });
      return runs.length === 2;
    }, 'two series of edits have ended');
    assert.ok(1 < runs[0] && runs[0] < runs[1], String(runs));
    await assert.rejects(worker.disque.add('q', 'x', { key: 'c', maxWait: 1000 }), /REPLACE/);
  });

  test('can be of a task with maxWait that also has a schedule', async (t) => {
    const { address, disque } = await single(t);
    const worker = new Worker(address);
    const task = worker.task('q', () => {}, { key: 'k', delay: HOUR, replace: true, maxWait: 1 });
    const errors = serve(t, worker.schedule(task, { cron: '@yearly' }));
    await eventually(() => disque.schedule('disque-task:q'), 'the schedule is set');
    const successor = await disque.chain(await disque.add('first', 'x'), task.successor());
    assert.deepEqual([await task.handle(successor).result(), errors], [null, []]);
  });
});

test('a task refuses maxWait without replace before it reaches a server', async (t) => {
  const tasks = capture();
  t.after(() => tasks.restore());
  const task = new Worker('unused.invalid').task('q', () => {}, { key: 'k', maxWait: 1000 });
  await assert.rejects(task.enqueue(), /maxWait needs the option replace/);
  await assert.rejects(task.enqueue(null, { replace: true, maxWait: '1s' }), /'maxWait' must be a number/);
  await task.enqueue(null, { replace: true });
  assert.equal(tasks.enqueued[0].options.maxWait, 1000);
});
