// A worker declares the options of its tasks, and the server applies them to the jobs of all producers.

import assert from 'node:assert/strict';
import { spawn } from 'node:child_process';
import { once } from 'node:events';
import { describe, test } from 'node:test';

import { TryAgain, Worker } from '../src/index.js';
import { CLUSTER } from '../src/internal.js';
import { eventually } from './servers.js';
import { latch, single } from './setup.js';
import { serve } from './workers.js';

/** Returns a function that lists the commands which the worker has begun to send, as lines. */
function commandsOf(t, worker) {
  const { mock } = t.mock.method(worker.disque[CLUSTER], 'exchange');
  return (pattern) => mock.calls.map((call) => call.arguments[0]().join(' ')).filter((line) => pattern.test(line));
}

describe('declarations', { concurrency: 4, timeout: 120_000 }, () => {
  test('a worker declares only what its served tasks state, and repeats that', async (t) => {
    const { address } = await single(t);
    const worker = new Worker(address).handle('handler', () => {});
    const tasks = {
      bare: { ttl: 60_000, priority: 3, cost: () => 2 },
      stated: { maxAttempts: 72, backoff: [1000, 5000], lease: 2000, keep: 0, cost: 1500, partitioned: true },
      once: { lease: 0, maxAttempts: null },
      nulls: { maxAttempts: null, backoff: null, lease: null, keep: null, cost: null },
      hooked: { onFinalFailure() {} },
      unserved: { maxAttempts: 2 },
    };
    for (const [name, options] of Object.entries(tasks)) worker.task(name, () => {}, options);
    const [sent, errors] = [commandsOf(t, worker), []];
    worker.on('error', (error) => errors.push(error)).run({ exclude: ['unserved'] });
    t.after(() => worker.stop());
    await eventually(() => sent(/^CRON DECLARE bare$/).length === 2, 'the second round has begun');
    assert.deepEqual(sent(/^DECLARE/).slice(-5), [
      'DECLARE bare',
      'DECLARE stated RETRY 2 KEEP 0 COST 1500 MAXDELIVERIES 72 BACKOFF 1..5 FAIR',
      'DECLARE once MAXDELIVERIES 1',
      'DECLARE nulls DEFAULT MAXDELIVERIES 0 DEFAULT BACKOFF default',
      'DECLARE hooked FAILUREHOOK',
    ]);
    assert.deepEqual(errors, []);
  });

  test('the attempts and the lease apply from the first fetch, also after an outage', async (t) => {
    const { server, address, disque } = await single(t);
    await server.kill();
    const [worker, seen] = [new Worker(address, { rounds: 1 }), latch()];
    worker.task('q', async (_, job) => seen.resolve(await disque.show(job.id)), { maxAttempts: 72, lease: 2000 });
    const errors = serve(t, worker);
    await eventually(() => errors.length > 0, 'it has tried');
    await server.start();
    await disque.task('q').enqueue();
    const shown = await seen;
    assert.deepEqual([shown['delivery-limit'], shown['next-requeue-within'] <= 2000], [72, true]);
  });

  test('a constant cost counts for the backlog of another producer', async (t) => {
    const { address, disque } = await single(t);
    await disque.setPolicy('q', { costRate: '100/s' });
    const ids = await disque.addMany('q', ['1', '2', '3', '4', '5']);
    const worker = new Worker(address);
    worker.task('q', () => {}, { cost: 30_000 });
    serve(t, worker);
    await disque.wait(ids[0]);
    // At a cost of 1, a job would be due every 10 ms.
    assert.deepEqual([await disque.fetch('q', { timeout: 300 }), await disque.length('q')], [[], 4]);
  });

  test('the customers of a partitioned task take turns without a policy', async (t) => {
    const { address, disque } = await single(t);
    const worker = new Worker(address, { concurrency: 1 });
    const order = [];
    const task = worker.task('q', (_, job) => void order.push(job.partition), { partitioned: true });
    await task.enqueueMany(Array(20).fill(null), { partition: 'old' });
    const handle = await task.enqueue(null, { partition: 'new' });
    serve(t, worker);
    await handle.result();
    assert.ok(order.indexOf('new') < 2, String(order));
    assert.equal((await disque.policy('q')).fair, 'yes');
  });

  test('a failure takes only a NACK, and a delay does not lift the default limit', async (t) => {
    const { address, disque } = await single(t);
    const [worker, final] = [new Worker(address), latch()];
    const again = () => Promise.reject(new TryAgain('busy', { delay: 1 }));
    worker.task('q', again, { onFinalFailure: (_, __, job) => final.resolve(job.attempt) });
    serve(t, worker);
    await disque.command('ADDJOB', 'q', '1', 1000, 'DEFAULT', 'MAXDELIVERIES', 2);
    assert.equal(await final, 2);
    assert.doesNotMatch(String(await disque.command('INFO', 'commandstats')), /cmdstat_(show|qconf)/);
  });

  test('a server without memory for the declaration still has its jobs run', async (t) => {
    const { address, disque } = await single(t);
    const handle = await disque.task('q').enqueue();
    await disque.command('CONFIG', 'SET', 'maxmemory', 1);
    const [worker, ran] = [new Worker(address), latch()];
    const task = worker.task('q', (_, job) => ran.resolve(job.id), { maxAttempts: 3 });
    serve(t, worker.schedule(task, { cron: '@yearly' }));
    assert.equal(await ran, handle.id);
    await disque.command('CONFIG', 'SET', 'maxmemory', '1gb');
    await eventually(async () => (await disque.policy('q')).maxDeliveries === '3', 'the options are declared');
    await eventually(() => disque.schedule('disque-task:q'), 'the schedule is set');
  });

  test('a refused declaration is reported once, and a user without CRON is not asked again', async (t) => {
    const { address, disque } = await single(t);
    await disque.command('ACL', 'SETUSER', 'worker', 'on', '>secret', '~q', '+@connection', '+@consume');
    // The declaration would cover this partition, which the user may not serve.
    await disque.setPolicy('q/a', { inFlight: 1 });
    const worker = new Worker(`disque://worker:secret@${address}`);
    worker.task('q', () => 'done');
    const [sent, errors] = [commandsOf(t, worker), serve(t, worker)];
    assert.equal(await (await disque.task('q').enqueue()).result(), 'done');
    await eventually(() => sent(/^DECLARE/).length === 4, 'the third round has begun');
    assert.deepEqual([sent(/^CRON/).length, errors.length], [1, 1]);
    assert.match(errors[0].message, /^NOPERM .* \(in the options of the task q\)$/);
  });

  test('without a supervisor, only the job that crashes its process is dead-lettered', async (t) => {
    const { address, disque } = await single(t);
    const program = `
      import { setTimeout } from 'node:timers/promises';
      import { Worker } from '${new URL('../src/index.js', import.meta.url)}';
      const worker = new Worker('${address}', { concurrency: 8, grace: 0 });
      const run = (isBad) => (isBad ? setTimeout(50).then(() => process.exit(1)) : setTimeout(200));
      worker.task('q', run, { maxAttempts: 3, lease: 1000, backoff: 1 });
      await worker.run();`;
    const ids = await disque.addMany('q', [true, ...Array(7).fill(false)].map(String), { keep: 600_000 });
    const ends = disque.wait(ids, { timeout: 100_000 });
    for (let hasCrashed = true; hasCrashed;) {
      const child = spawn(process.execPath, ['--input-type=module', '--eval', program], { stdio: 'ignore' });
      t.after(() => child.kill('SIGKILL'));
      hasCrashed = await Promise.race([ends.then(() => false), once(child, 'exit')]);
    }
    assert.deepEqual(
      (await ends).map(({ reason }) => reason),
      ['dead', ...Array(7).fill('acknowledged')],
    );
  });
});
