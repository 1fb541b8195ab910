// Running workers keep the cluster's schedules as the newest of them declares them.

import assert from 'node:assert/strict';
import { mkdtempSync } from 'node:fs';
import { tmpdir } from 'node:os';
import { join } from 'node:path';
import { describe, test } from 'node:test';

import { Worker } from '../src/index.js';
import { CLUSTER } from '../src/internal.js';
import { eventually } from './servers.js';
import { single } from './setup.js';
import { serve } from './workers.js';

const names = async (disque) =>
  (await disque.schedules())
    .map(({ name, paused }) => name.replace('disque-task:q:', '') + (paused ? ' paused' : ''))
    .sort();
const hasSchedules = (disque, ...expected) =>
  eventually(async () => String(await names(disque)) === String(expected), `the schedules are ${expected}`);

/** Runs a version of the application, and resolves to it when it has begun a round. */
async function deploy(t, address, ...schedules) {
  const worker = new Worker(address);
  const task = worker.task('q', () => {});
  for (const name of schedules) worker.schedule(task, { name, cron: '@yearly' });
  const { mock } = t.mock.method(worker.disque[CLUSTER], 'send');
  serve(t, worker);
  const begun = () => mock.calls.filter((call) => call.arguments[0][0] === 'CRON').length;
  const rounds = (count) => eventually(() => begun() >= count, `it has begun ${count} rounds`);
  await rounds(1);
  return { worker, rounds };
}

describe('schedules', { concurrency: true, timeout: 120_000 }, () => {
  test('with missed all, the ticks share a group instead of a key', async (t) => {
    const { address, disque } = await single(t);
    const worker = new Worker(address);
    worker.schedule(
      worker.task('q', () => {}),
      { name: 'a', cron: '@yearly', missed: 'all' },
    );
    serve(t, worker);
    await hasSchedules(disque, 'a');
    const { dedup, group } = (await disque.schedule('disque-task:q:a')).options;
    assert.deepEqual([dedup, group], [undefined, 'disque-task:q:a']);
  });

  test('missed all refuses a task without a lease unless it may overlap', () => {
    const worker = new Worker('localhost:1');
    const task = worker.task('q', () => {}, { lease: 0 });
    assert.throws(() => worker.schedule(task, { cron: '@yearly', missed: 'all' }), /overlap: true/);
    worker.schedule(task, { cron: '@yearly', missed: 'all', overlap: true });
  });

  test('the default backoff of a frequent schedule ends at a minute', async (t) => {
    const { address, disque } = await single(t);
    const worker = new Worker(address);
    const task = worker.task('q', () => {});
    const timings = { a: { every: 600_000 }, b: { cron: '*/5 * * * *' }, c: { cron: '30 2 * * *' } };
    for (const [name, timing] of Object.entries(timings)) worker.schedule(task, { name, ...timing });
    serve(t, worker);
    await hasSchedules(disque, 'a', 'b', 'c');
    await worker.stop();
    const backoffOf = async (name) =>
      (await disque.show(await disque.runSchedule(`disque-task:q:${name}`)))['default-backoff'];
    assert.deepEqual(await Promise.all(Object.keys(timings).map(backoffOf)), ['1s..1m', '1s..1m', '1s..1h']);
  });

  test('a pause stays, and they return after the server has lost its data', async (t) => {
    const { server, address, disque } = await single(t);
    await disque.setSchedule('disque-task:q:b', { cron: '@yearly', queue: 'q', body: 'null' });
    await disque.pauseSchedule('disque-task:q:b');
    const { rounds } = await deploy(t, address, 'a', 'b');
    // Waits for the end of the first round. A schedule is visible before its CRON DECLARE has been saved and answered.
    await rounds(2);
    assert.ok((await disque.schedule('disque-task:q:b')).options.dedup);
    await hasSchedules(disque, 'a', 'b paused');
    await server.remove();
    server.dir = mkdtempSync(join(tmpdir(), 'disque-node-'));
    await server.start();
    await hasSchedules(disque, 'a', 'b');
  });

  test('an old version that restarts leaves those of a newer one alone', async (t) => {
    const { address, disque } = await single(t);
    const old = await deploy(t, address, 'kept');
    await hasSchedules(disque, 'kept');
    await deploy(t, address, 'added', 'kept');
    await hasSchedules(disque, 'added', 'kept');
    await old.worker.stop();
    const restarted = await deploy(t, address, 'kept');
    await restarted.rounds(2);
    assert.deepEqual(await names(disque), ['added', 'kept']);
  });

  test('the last schedule goes when its version has been silent for half a minute', async (t) => {
    const { address, disque } = await single(t);
    const { worker } = await deploy(t, address, 'last');
    await hasSchedules(disque, 'last');
    await worker.stop();
    const { rounds } = await deploy(t, address);
    for (const count of [3, 5]) await rounds(count);
    assert.deepEqual(await names(disque), ['last']);
    await rounds(7);
    await hasSchedules(disque);
  });

  test('a worker needs only the permissions for its queue and its schedules', async (t) => {
    const { address, disque } = await single(t);
    const rules = ['~q', '~disque-task:q*', '+@connection', '+@consume', '+cron'];
    await disque.command('ACL', 'SETUSER', 'worker', 'on', '>secret', ...rules);
    await deploy(t, `disque://worker:secret@${address}`, 'a');
    await hasSchedules(disque, 'a');
    await disque.deleteSchedule('disque-task:q:a');
    await hasSchedules(disque, 'a');
  });
});
