// Tasks with a queue for each customer. supervisor.test.js has their crashes and metrics.

import assert from 'node:assert/strict';
import { test } from 'node:test';
import { setTimeout as sleep } from 'node:timers/promises';

import { GiveUp, TimedOut, Worker } from '../src/index.js';
import { capture } from '../src/testing.js';
import { cluster, eventually } from './servers.js';
import { client, infoNumber, latch, single } from './setup.js';
import { serve } from './workers.js';

/** test_partitions.py has the same table. */
const QUEUES = new Map([
  ['a', 'a'],
  ['a.dead', 'a%2Edead'],
  ['*', '%2A'],
  ['ü/x', '%C3%BC%2Fx'],
  [17, '17'],
  ['%41 ~_-\0', '%2541%20%7E_-%00'],
]);
const PARTITIONED = { partitioned: true };
const partitionOf = (_, job) => job.partition;
const results = (handles) => Promise.all(handles.map((handle) => handle.result()));
const times = (count) => Array(count).fill(null);

async function setUp(t, options) {
  const { address, disque } = await single(t);
  const worker = new Worker(address, options);
  t.after(() => worker.disque.close());
  return { disque, worker };
}

test('each key has a queue of its own, and bad input is refused before anything is sent', async (t) => {
  const jobs = capture();
  t.after(() => jobs.restore());
  const worker = new Worker(undefined, { queuePrefix: 'shop.' });
  const sync = worker.task('sync', partitionOf, PARTITIONED);
  for (const [key, name] of [
    ...QUEUES,
    ['x'.repeat(128), 'x'.repeat(128)],
    [-1n, '-1'],
    ["!'()😀", '%21%27%28%29%F0%9F%98%80'],
  ])
    assert.equal(sync.queueOf(key), `shop.sync/${name}`);
  for (const partition of [undefined, null, true, 1.5, NaN, 2 ** 53, Buffer.from('a'), ['a']])
    await assert.rejects(sync.enqueue(null, { partition }), /text or an integer/);
  for (const partition of ['', 'x'.repeat(129), '.'.repeat(43)])
    await assert.rejects(sync.enqueueMany([null], { partition }), /1 to 128 bytes/);
  assert.throws(() => sync.successor(null, { partition: '\ud800' }), /surrogate/);
  await assert.rejects(worker.task('plain', partitionOf).enqueue(null, { partition: 'a' }), /partitioned: true/);
  assert.throws(() => worker.schedule(sync, { every: 1000, partition: 'a' }), /no partition/);
  assert.throws(() => worker.task('b', partitionOf, { partitioned: 'customer' }), /true or false/);
  assert.throws(() => worker.task('b', partitionOf, { partition: 'a' }), /partition/);
  assert.deepEqual(jobs.enqueued, []);
});

test('a partition takes no prepared job', async (t) => {
  const jobs = capture();
  t.after(() => jobs.restore());
  const sync = new Worker().task('sync', partitionOf, { partitioned: true, prepared: 30_000 });
  await assert.rejects(sync.enqueue(null, { partition: 'a' }), /status checks/);
  assert.equal((await sync.enqueue(null, { partition: 'a', prepared: null })).queue, 'sync/a');
  assert.equal((await sync.enqueue(null)).queue, 'sync');
});

test('no other function may have a queue among the partitions', () => {
  const worker = new Worker().handle(['mail/urgent', 'syncing', 'sync.dead'], () => {});
  worker.task('sync', partitionOf, PARTITIONED);
  assert.throws(() => worker.handle('sync/a', () => {}), /is a partition of the task/);
  assert.throws(() => worker.task('sync/a', partitionOf), /is a partition of the task/);
  assert.throws(() => worker.task('mail', partitionOf, PARTITIONED), /is a partition of the task/);
  for (const queue of ['*a', 'a*', 'a*.b', 'a.#', 'a.>.b'])
    assert.throws(() => worker.task(queue, partitionOf, PARTITIONED), /wildcard/);
  worker.task('a*b#/c', partitionOf, PARTITIONED);
});

test('a capture runs partitions, and keys count within each', async (t) => {
  const worker = new Worker();
  const sync = worker.task('sync', partitionOf, PARTITIONED);
  const jobs = capture({ worker });
  t.after(() => jobs.restore());
  const handles = [];
  for (const partition of ['a', 'ü/x', 'a']) handles.push(await sync.enqueue(partition, { partition, key: 'k' }));
  await jobs.run();
  assert.deepEqual(await results(handles), ['a', 'ü/x', 'a']);
  assert.equal(handles[0].id, handles[2].id);
  assert.deepEqual(jobs.dataOf(sync).slice(0, 2), ['a', 'ü/x']);
  assert.deepEqual(jobs.dataOf(sync.queueOf('ü/x')), ['ü/x']);
});

test('keys arrive unchanged, also from a producer without the code, and the own queue is served', async (t) => {
  const { disque, worker } = await setUp(t);
  worker.task('sync', partitionOf, PARTITIONED);
  const sync = disque.task('sync', PARTITIONED);
  const handles = await Promise.all([...QUEUES.keys()].map((partition) => sync.enqueue(null, { partition })));
  handles.push(...(await sync.enqueueMany(times(2), { partition: 'many' })), await sync.enqueue(null));
  for (const { id, queue } of handles) assert.equal((await disque.show(id)).queue, queue);
  handles.push(sync.handle(await disque.add('sync/50%', 'null', { keep: 60_000 })));
  serve(t, worker);
  assert.deepEqual(await results(handles), [...[...QUEUES.keys()].map(String), 'many', 'many', null, '50%']);
});

test('an override and a pause affect only their customer', async (t) => {
  const { disque, worker } = await setUp(t);
  const sync = worker.task('sync', partitionOf, PARTITIONED);
  await disque.setPolicy('sync/*', { rate: '1/h' });
  await disque.setPolicy(sync.queueOf('gold'), { rate: '1000/s' });
  await disque.pauseFor(sync.queueOf('*'), 600_000);
  const keys = ['*', 'free', 'gold'];
  const [, free, gold] = await Promise.all(keys.map((partition) => sync.enqueueMany(times(5), { partition })));
  serve(t, worker);
  await results([free[0], ...gold]);
  assert.deepEqual(await Promise.all(keys.map((key) => disque.length(sync.queueOf(key)))), [5, 4, 0]);
});

test('with one slot, all tasks and handlers progress', async (t) => {
  const { disque, worker } = await setUp(t, { concurrency: 1 });
  const order = [];
  worker.handle(['urgent', 'plain'], () => void order.push('plain'));
  await disque.addMany('plain', Array(200).fill(''));
  for (const partition of 'ab')
    await worker.task(partition, () => order.push(partition), PARTITIONED).enqueueMany(times(200), { partition });
  serve(t, worker);
  await eventually(() => order.length === 600, 'all jobs have run');
  assert.equal(new Set(order.slice(0, 150)).size, 3);
});

test('named tasks share the time of the slots, and not the jobs', async (t) => {
  const { worker } = await setUp(t, { concurrency: 2 });
  const finish = latch();
  worker.task('sync', partitionOf, PARTITIONED);
  // If the two alternated by job, the long ones would soon have both slots.
  await worker.task('long', () => finish).enqueueMany(times(5));
  const handles = await worker.task('mail', () => {}).enqueueMany(times(20));
  serve(t, worker);
  await handles[19].result({ timeout: 20_000 }).finally(() => finish.resolve());
});

for (const busy of ['plain', 'sync']) {
  test(`an idle task leaves all slots to the task ${busy}, also if it was added late`, async (t) => {
    const { worker } = await setUp(t, { concurrency: 3 });
    const [all, started] = [latch(), []];
    const together = () => (started.push(1) === 3 && all.resolve(), all);
    const tasks = { plain: worker.task('plain', together) };
    serve(t, worker);
    await eventually(async () => (await infoNumber(worker.disque, 'blocked_clients')) === 1, 'one fetch waits');
    tasks.sync = worker.task('sync', together, PARTITIONED);
    await results(await tasks[busy].enqueueMany(times(3), busy === 'sync' ? { partition: 'a' } : {}));
    assert.equal(started.length, 3);
  });
}

test('concurrency counts all partitions and the own queue', async (t) => {
  const { worker } = await setUp(t);
  let [running, most] = [0, 0];
  const run = async () => {
    most = Math.max(most, ++running);
    await sleep(10);
    running--;
  };
  const sync = worker.task('sync', run, { partitioned: true, concurrency: 2 });
  const handles = await sync.enqueueMany(times(20));
  for (let partition = 0; partition < 20; partition++) handles.push(await sync.enqueue(null, { partition }));
  serve(t, worker);
  await results(handles);
  assert.equal(most, 2);
});

test('only and exclude cover the partitions', async (t) => {
  const { disque, worker } = await setUp(t);
  const id = (await worker.task('sync', partitionOf, PARTITIONED).enqueue(null, { partition: 'a' })).id;
  worker.task('plain', () => {});
  t.after(() => worker.stop());
  worker.run({ exclude: ['sync'] });
  await (await disque.task('plain').enqueue(null)).result();
  await worker.stop();
  assert.equal(await disque.length('sync/a'), 1);
  worker.run({ only: ['sync'] });
  assert.equal(await disque.task('sync').handle(id).result(), 'a');
});

test('successors, callbacks and final hooks', async (t) => {
  t.mock.method(console, 'error', () => {});
  const { worker } = await setUp(t);
  const finals = [];
  const task = (name, run, options) => worker.task(name, run, { partitioned: true, ...options });
  const onFinalFailure = (_, error, job) => finals.push(job.partition);
  const fails = task('fails', () => Promise.reject(new GiveUp()), { onFinalFailure });
  const last = task('last', (_, job) => finals.push(`after ${job.partition}`));
  const first = task('first', (_, { partition }) => last.successor(null, { partition }));
  const report = task('report', async (_, { partition, batch: [done, failed] }) => {
    return [partition, done.queue, await done.result(), (await failed.status()).state];
  });
  const after = [
    await task('sync', partitionOf).enqueue(null, { partition: 'a' }),
    await fails.enqueue(null, { partition: 'b' }),
  ];
  const callback = await report.enqueue(null, { partition: 'c', after, onlyIfSucceeded: false });
  await first.enqueue(null, { partition: 'd' });
  serve(t, worker);
  assert.deepEqual(await callback.result(), ['c', 'sync/a', 'a', 'failed']);
  await eventually(() => finals.toSorted().join() === 'after d,b', 'the hook and the successor have run');
});

test('a barrier waits for its group in its own partition', async (t) => {
  const { disque, worker } = await setUp(t);
  const sync = worker.task('sync', partitionOf, PARTITIONED);
  for (const partition of 'ab') await sync.enqueue(null, { partition, group: 'g' });
  await disque.pauseFor(sync.queueOf('b'), 600_000);
  const barrier = (partition) => sync.enqueue(null, { partition, group: 'g', barrier: true });
  const [held, free] = [await barrier('b'), await barrier('a')];
  serve(t, worker);
  assert.equal(await free.result(), 'a');
  await assert.rejects(held.result({ timeout: 200 }), TimedOut);
  await disque.command('PAUSE', sync.queueOf('b'), 'none', 'BCAST');
  assert.equal(await held.result(), 'b');
});

for (const partitioned of [false, true]) {
  test(`a queue named pattern is served beside one other, ${partitioned ? 'with' : 'without'} partitions`, async (t) => {
    const { disque, worker } = await setUp(t);
    worker.handle(['Pattern', 'other'], (job) => job.queue);
    if (partitioned) worker.task('sync', partitionOf, { partitioned, concurrency: 1 });
    serve(t, worker);
    for (const queue of ['Pattern', 'other']) assert.equal(String(await disque.call(queue, '')), queue);
  });
}

test('a handler on a name that ends with a star is refused', async (t) => {
  const { disque, worker } = await setUp(t);
  assert.throws(() => worker.handle('api.*', () => {}), { name: 'TypeError', message: /no pattern.*partitioned/ });
  worker.handle('a*b', (job) => job.queue);
  serve(t, worker);
  assert.equal(String(await disque.call('a*b', '')), 'a*b');
});

test('a producer reads no policy for a partition', async (t) => {
  const { disque } = await single(t);
  const sync = disque.task('sync', PARTITIONED);
  for (let partition = 0; partition < 10; partition++) await sync.enqueue(null, { partition });
  assert.doesNotMatch(String(await disque.command('INFO', 'commandstats')), /qconf/);
});

async function deadLetter(disque, queue, reason) {
  await disque.add(queue, '');
  const [job] = await disque.fetch(queue);
  await job.nack({ dead: true, reason });
}

test('a prefix lists and redrives all partitions of all nodes', async (t) => {
  const clients = (await cluster(t, 3)).map(({ address }) => client(t, address));
  for (const each of clients) await each.setPolicy('sync/own', { deadQueue: 'graveyard' });
  const [disque] = clients;
  const queues = ['sync/a', 'sync/b', 'sync/a', 'sync/own', 'sync/c', 'sync/a', 'sync/a', 'sync/a'];
  for (const [at, queue] of [...queues, 'sync', 'syncing/a'].entries()) {
    await deadLetter(clients[at % 3], queue, `error ${at % 2} of ${at}`);
    // Their times are compared in milliseconds.
    const isPast = ({ lastError, failedAt }) => lastError.endsWith(` ${at}`) && failedAt < Date.now() - 2;
    await eventually(async () => (await disque.deadLetters(queue)).some(isPast), 'the dead letter is in the past');
  }
  for (const count of [1, 2, 5, 100]) {
    const listed = await disque.deadLetters('sync/*', { count });
    assert.deepEqual(
      listed.map(({ queue }) => queue),
      queues.toReversed().slice(0, count),
    );
  }
  assert.equal(await disque.redrive('sync/*', { find: 'no such error' }), 0);
  assert.equal(await disque.redrive('sync/*', { find: 'error 1' }), 4);
  assert.equal(await disque.redrive('sync/*'), 4);
});

test('a queue with exactly that name keeps its meaning', async (t) => {
  const { disque } = await single(t);
  for (const queue of ['api.*', 'api.a']) await deadLetter(disque, queue);
  assert.deepEqual(
    (await disque.deadLetters('api.*')).map(({ queue }) => queue),
    ['api.*'],
  );
});

test('a redrive that finds nothing needs no right to inspect', async (t) => {
  const { address, disque } = await single(t);
  await disque.command('ACL', 'SETUSER', 'fixer', 'on', '>pw', '~*', '+@connection', '+@produce', '+enqueue');
  assert.equal(await client(t, `disque://fixer:pw@${address}`).redrive('sync/*'), 0);
});

test('the name of a task covers its partitions, and no other queue', async (t) => {
  const { disque } = await single(t);
  await disque.setPolicy('sync/*', { deadQueue: 'graveyard' });
  await disque.setPolicy('sync/b', { deadQueue: 'default' });
  for (const queue of ['sync', 'sync/a', 'sync/b', 'syncing', 'sync.more/a']) await deadLetter(disque, queue, queue);
  const origins = async (queue) => (await disque.deadLetters(queue)).map(({ queue }) => queue).sort();
  assert.deepEqual([await origins('sync'), await origins('sync/a')], [['sync', 'sync/a', 'sync/b'], ['sync/a']]);
  assert.equal((await disque.deadLetters('sync', { count: 2 })).length, 2);
  assert.deepEqual([await disque.redrive('sync', { find: 'sync/a' }), await disque.length('sync')], [1, 1]);
  assert.deepEqual([await disque.redrive('sync'), await disque.length('sync')], [2, 3]);
  await disque.pauseFor('sync', 600_000);
  assert.deepEqual(await disque.fetch(['sync', 'sync/a'], { timeout: 0 }), []);
  assert.deepEqual([await origins('syncing'), await origins('sync.more')], [['syncing'], ['sync.more/a']]);
});

test('a user without a right to partitions works with the queue itself', async (t) => {
  const { address, disque } = await single(t);
  await disque.command('ACL', 'SETUSER', 'mailer', 'on', '>pw', '~mail', '~mail.*', '+@all');
  for (const queue of ['mail', 'mail/other']) await deadLetter(disque, queue);
  const mailer = client(t, `disque://mailer:pw@${address}`);
  const answers = [
    (await mailer.deadLetters('mail')).length,
    await mailer.redrive('mail'),
    await mailer.length('mail'),
  ];
  assert.deepEqual(answers, [1, 1, 1]);
  await assert.rejects(mailer.redrive('sync'), { code: 'NOPERM' });
  assert.equal((await disque.deadLetters('mail/other')).length, 1);
});
