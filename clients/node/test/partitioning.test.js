// What a task meets when it becomes partitioned: its policy, permissions, traces and tests.

import assert from 'node:assert/strict';
import { test } from 'node:test';

import { InMemorySpanExporter, NodeTracerProvider, SimpleSpanProcessor } from '@opentelemetry/sdk-trace-node';

import { JobFailed, Snooze, Unreachable, Worker } from '../src/index.js';
import { disable, enable } from '../src/opentelemetry.js';
import { capture } from '../src/testing.js';
import { eventually, freePort } from './servers.js';
import { client, single } from './setup.js';
import { serve } from './workers.js';

const PARTITIONED = { partitioned: true };

async function setUp(t, options) {
  const { address, disque } = await single(t);
  const worker = new Worker(address, options);
  t.after(() => worker.disque.close());
  return { address, disque, worker };
}

test('a pause does not leave a capture', async (t) => {
  const [disque, worker] = [client(t, `127.0.0.1:${await freePort()}`, { rounds: 1 }), new Worker()];
  const sync = worker.task('sync', (_, job) => disque.pauseFor(job.queue, 60_000), PARTITIONED);
  const jobs = capture({ worker, eager: true });
  t.after(() => jobs.restore());
  assert.equal(await (await sync.enqueue(null, { partition: 'a' })).result(), null);
  await assert.rejects(disque.pauseFor('sync/a', -1), /no duration/);
  jobs.restore();
  await assert.rejects(disque.pauseFor('sync/a', 60_000), Unreachable);
});

test('a Retry-After of 0 uses up no attempt', async (t) => {
  const { disque, worker } = await setUp(t);
  const run = async (_, job) => {
    if (job.additionalDeliveries > 0) return job.failures;
    await disque.pauseFor(job.queue, 0);
    throw new Snooze('rate limited', { delay: 0 });
  };
  const handle = await worker.task('sync', run, PARTITIONED).enqueue(null, { partition: 'a' });
  serve(t, worker);
  assert.equal(await handle.result(), 0);
});

test('a successor of a job without a partition is told what to do', async (t) => {
  t.mock.method(console, 'error', () => {});
  const { worker } = await setUp(t);
  const last = worker.task('last', () => {}, PARTITIONED);
  const first = worker.task('sync', (_, { partition }) => last.successor(null, { partition }), PARTITIONED);
  const handle = await first.enqueue(null, { maxAttempts: 1 });
  serve(t, worker);
  await assert.rejects(handle.result(), JobFailed);
  assert.match((await handle.status()).error, /A job in a task's own queue has no partition/);
});

test('spans name the task, and have the key as an attribute', async (t) => {
  const exporter = new InMemorySpanExporter();
  enable(new NodeTracerProvider({ spanProcessors: [new SimpleSpanProcessor(exporter)] }));
  t.after(disable);
  const { disque, worker } = await setUp(t);
  const last = worker.task('last', () => {}, PARTITIONED);
  const first = worker.task('sync', (_, { partition }) => last.successor(null, { partition }), PARTITIONED);
  await first.enqueueMany([null], { partition: 'ü/x' });
  await disque.add('other/a', '');
  serve(t, worker);
  await eventually(() => exporter.getFinishedSpans().length === 5, 'all spans have ended');
  const spans = exporter.getFinishedSpans();
  assert.deepEqual(
    spans.map(({ name, attributes }) => `${name}: ${attributes['messaging.destination.partition.id']}`).sort(),
    ['process last: ü/x', 'process sync: ü/x', 'send last: ü/x', 'send other/a: undefined', 'send sync: ü/x'],
  );
  assert.equal(spans[0].attributes['messaging.destination.name'], first.queueOf('ü/x'));
});

test('a refused fetch names the rules that it needs', async (t) => {
  const { address, disque } = await single(t);
  for (const rule of ['~sync', '~sync/*']) {
    await disque.command('ACL', 'SETUSER', 'shop', 'reset', 'on', '>pw', rule, '+@connection', '+@consume');
    const worker = new Worker(`disque://shop:pw@${address}`);
    worker.task('sync', () => {}, PARTITIONED);
    await assert.rejects(
      worker.run(),
      (error) => error.code === 'NOPERM' && error.message.endsWith('needs ~sync/* ~sync'),
    );
  }
});

test('with fair, a new customer gets one of the next slots', async (t) => {
  const { disque, worker } = await setUp(t, { concurrency: 1 });
  await disque.setPolicy('sync/*', { fair: true, rate: '1000/s' });
  const order = [];
  const run = (_, job) => order.push(job.partition) === 5 && sync.enqueue(null, { partition: 'new' }).then(() => {});
  const sync = worker.task('sync', run, PARTITIONED);
  for (const partition of 'abc') await sync.enqueueMany(Array(100).fill(null), { partition });
  serve(t, worker);
  await eventually(() => order.includes('new'), 'the new customer is served');
  assert.ok(order.indexOf('new') < 10, order.join());
});
