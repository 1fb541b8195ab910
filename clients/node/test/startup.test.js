// What a worker does when it starts and stops: schedules, hooks and the choice of queues.

import assert from 'node:assert/strict';
import { describe, test } from 'node:test';

import { Worker } from '../src/index.js';
import { cluster, eventually } from './servers.js';
import { client, latch, single } from './setup.js';
import { serve } from './workers.js';

const names = async (disque) => (await disque.schedules()).map(({ name }) => name).sort();

describe('startup', { concurrency: 4, timeout: 120_000 }, () => {
  test('workers that start at once share one schedule', async (t) => {
    const nodes = await cluster(t, 3);
    const ticks = [];
    for (const node of [...nodes, ...nodes]) {
      const worker = new Worker(node.address);
      const tick = worker.task('tick', (data, job) => void ticks.push([data, job.attributes.due]), { maxAttempts: 2 });
      serve(t, worker.schedule(tick, { every: 1000, data: { size: 7 } }));
    }
    await eventually(() => ticks.length >= 3, 'it has run three times');
    assert.deepEqual([ticks[0][0], new Set(ticks.map(([, due]) => due)).size], [{ size: 7 }, ticks.length]);
    const [schedule, ...others] = await client(t, nodes[0].address).schedules();
    assert.deepEqual(
      [schedule.name, schedule.options['max-deliveries'], schedule.options.dedup, others],
      ['disque-task:tick', 2, 'disque-task:tick', []],
    );
  });

  test('a worker deletes only the schedules that its own tasks no longer have', async (t) => {
    const { address, disque } = await single(t);
    for (const [name, queue] of [
      ['disque-task:q:old', 'q'],
      ['disque-task:other', 'other'],
      ['manual', 'q'],
    ]) {
      await disque.setSchedule(name, { cron: '@yearly', queue, body: 'null' });
    }
    const worker = new Worker(address);
    serve(
      t,
      worker.schedule(
        worker.task('q', () => {}),
        { cron: '@yearly', name: 'new' },
      ),
    );
    await eventually(async () => !(await names(disque)).includes('disque-task:q:old'), 'the old one is deleted');
    assert.deepEqual(await names(disque), ['disque-task:other', 'disque-task:q:new', 'manual']);
  });

  test('a schedule is set after an outage, and a wrong one ends the worker', async (t) => {
    const { server, address, disque } = await single(t);
    await server.kill();
    const worker = new Worker(address, { rounds: 1 });
    const errors = serve(
      t,
      worker.schedule(
        worker.task('q', () => {}),
        { cron: '@yearly' },
      ),
    );
    await eventually(() => errors.length > 1, 'it has tried');
    await server.start();
    await eventually(async () => (await names(disque)).length === 1, 'it is set');
    const wrong = new Worker(address);
    const task = wrong.task('wrong', () => {});
    assert.throws(() => wrong.schedule(task, {}), /either cron or every/);
    assert.throws(() => wrong.schedule(disque.task('elsewhere'), { every: 1000 }), /task of this worker/);
    await assert.rejects(wrong.schedule(task, { cron: 'daily' }).run(), /in the schedule disque-task:wrong/);
  });

  test('hooks surround the jobs, and a start hook that fails ends the worker', async (t) => {
    const { address } = await single(t);
    const events = [];
    const note = (event) => async () => void events.push(await event);
    const worker = new Worker(address)
      .onStart(note('start'))
      .onStop(note('stop 1'))
      .onStop(() => Promise.reject(new Error('stop 2')));
    worker.on('error', ({ message }) => events.push(message));
    await worker.task('q', () => (worker.stop(), note('job')())).enqueue();
    await worker.run();
    assert.deepEqual(events, ['start', 'job', 'stop 2', 'stop 1']);
    await assert.rejects(worker.onStart(() => Promise.reject(new Error('no database'))).run(), /no database/);
  });

  test('stop resolves after the jobs and hooks, except for a job or hook that awaits it', async (t) => {
    const { address } = await single(t);
    const events = [];
    const [started, release] = [latch(), latch()];
    const worker = new Worker(address, { grace: 600_000 }).onStop(
      async () => (await worker.stop(), events.push('hook')),
    );
    const task = worker.task('q', async () => {
      started.resolve();
      await release;
      await worker.stop();
      events.push('job');
    });
    const handle = await task.enqueue();
    worker.run();
    await started;
    const stopped = Promise.resolve(worker.stop()).then(() => events.push('stopped'));
    release.resolve();
    await stopped;
    assert.deepEqual([events, (await handle.status()).state], [['job', 'hook', 'stopped'], 'succeeded']);
  });

  test('a worker serves only the chosen queues', async (t) => {
    const { address, disque } = await single(t);
    const worker = new Worker(address);
    for (const queue of ['a', 'b', 'c']) await worker.task(queue, () => worker.stop()).enqueue();
    await assert.rejects(worker.run({ only: ['d'] }), /no task or handler for 'd'/);
    await assert.rejects(worker.run({ exclude: ['a', 'b', 'c'] }), /no queue/);
    await worker.run({ only: ['b', 'c'], exclude: ['b'] });
    assert.deepEqual(await Promise.all(['a', 'b', 'c'].map((queue) => disque.length(queue))), [1, 1, 0]);
  });
});
