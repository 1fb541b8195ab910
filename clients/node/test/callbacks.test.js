// Jobs that wait for jobs: the option `after`, and callbacks.

import assert from 'node:assert/strict';
import { describe, test } from 'node:test';

import { Then, Worker } from '../src/index.js';
import { capture } from '../src/testing.js';
import { eventually, freePort } from './servers.js';
import { client, single } from './setup.js';
import { serve } from './workers.js';

const forgotten = (count) =>
  Array.from({ length: count }, (_, n) => ({ queue: 'member', id: `D-00000000-${String(n).padStart(24, '0')}-0001` }));

const statesOf = (handles) => Promise.all(handles.map(async (handle) => (await handle.status()).state));
const report = async (_, job) => [job.attempt, ...(await statesOf(job.batch.slice(0, 2)))];

/** How often the server has received a command, whether it has accepted it or not. */
async function commands(disque, name) {
  const [line = ''] = new RegExp(`^cmdstat_${name}:.*`, 'm').exec(await disque.command('INFO', 'commandstats')) ?? [];
  return [...line.matchAll(/(?:\bcalls|rejected_calls)=(\d+)/g)].reduce((sum, [, count]) => sum + Number(count), 0);
}

/** No worker serves the members, so each test ends them itself. */
function setUp(t, address) {
  const worker = new Worker(address);
  worker.on('error', () => {});
  const task = worker.task('report', report);
  serve(t, worker);
  return { task, member: client(t, address).task('member') };
}

describe('callbacks', { concurrency: 4, timeout: 120_000 }, () => {
  test('every way to add a plain job takes after', async (t) => {
    const { disque } = await single(t);
    const [member, parent] = await disque.addMany('members', ['a', 'b']);
    const after = [member];
    const ids = [
      await disque.add('q', 'x', { after, attributes: { a: 'b' } }),
      ...(await disque.addMany('q', ['x'], { after })),
      await disque.chain(parent, new Then('q', 'x', { after })),
    ];
    for (const id of ids) assert.deepEqual((await disque.show(id)).after, after);
    assert.deepEqual((await disque.show(ids[0])).attributes, ['a', 'b']);
    await disque.add('q', 'x', { after: [] });
    assert.equal(await disque.length('q'), 1);
    await disque.ack(member);
    await eventually(async () => (await disque.length('q')) === 4, 'they are queued');
    await assert.rejects(disque.add('q', 'x', { after: member }), /array of job IDs/);
    await assert.rejects(disque.add('q', 'x', { after: ['seven'] }), { code: 'BADID' });
    assert.throws(() => new Then('q', 'x', { after: [{ id: member }] }), /array of job IDs/);
  });

  test('the server holds a callback however it is enqueued', async (t) => {
    const { address, disque } = await single(t);
    const { task, member } = setUp(t, address);
    const after = await member.enqueueMany([1, 2]);
    const options = { after, onlyIfSucceeded: false };
    const callbacks = [
      await task.enqueue(null, options),
      await task.enqueue(null, { ...options, lease: 0 }),
      await task.enqueue(null, { ...options, group: 'g', cost: 100 }),
      await task.enqueue(null, { ...options, attributes: Object.fromEntries(Array(16).fill('b').entries()) }),
      await task.enqueue(null, { ...options, prepared: 60_000 }),
      ...(await task.enqueueMany([1, 2], options)),
      task.handle(await disque.chain(await disque.add('first', 'x'), task.successor(null, options))),
    ];
    await disque.ack(after[0].id);
    await disque.command('ENQUEUE', callbacks[4].id, 'PREPARED');
    for (const callback of callbacks) {
      const { state, batch } = await callback.status();
      assert.deepEqual([state, batch.open, batch.succeeded], ['delayed', 1, 1]);
    }
    await after[1].cancel();
    for (const callback of callbacks) assert.deepEqual(await callback.result(), [1, 'succeeded', 'cancelled']);
  });

  test('a callback has a JSON body and no attribute, and its worker asks nothing about its members', async (t) => {
    const { address, disque } = await single(t);
    const worker = new Worker(address);
    const task = worker.task('report', (_, job) => [job.additionalDeliveries, job.batch.length]);
    const after = await disque.task('member').enqueueMany([1, 2]);
    const callback = await task.enqueue(7, { after, group: 'g' });
    const { body, attributes } = await disque.show(callback.id);
    const envelope = { $after: after.map(({ queue, id }) => [queue, id]), $body: 7 };
    assert.deepEqual([JSON.parse(body), attributes], [envelope, undefined]);
    serve(t, worker);
    await disque.ack(after.map(({ id }) => id));
    await eventually(async () => (await commands(disque, 'ackjob')) === 2, 'the callback has run');
    assert.deepEqual([await commands(disque, 'waitjob'), await commands(disque, 'show')], [0, 1]);
    assert.deepEqual(await callback.result(), [0, 2]);
  });

  test('a callback takes 100,000 members, and lists them in pages', async (t) => {
    const { disque } = await single(t);
    const [task, members] = [disque.task('report', { enqueueTimeout: 60_000 }), forgotten(100_001)];
    const refusal = /at most 100000 jobs, not 100001; split them among several callbacks/;
    await assert.rejects(task.enqueue(null, { after: members }), refusal);
    assert.throws(() => task.successor(null, { after: members }), refusal);
    await assert.rejects(disque.add('q', 'x', { after: members.map(({ id }) => id) }), refusal);
    const after = await disque.task('member').enqueueMany(Array(1100).keys());
    const callback = await task.enqueue(null, { after: [...after, after[0]] });
    const listed = await Array.fromAsync(callback.members(), ({ id }) => id);
    assert.equal(listed.join(), after.map(({ id }) => id).join());
    await assert.rejects(Array.fromAsync(disque.task('other').handle(callback.id).members()), /another task/);
    assert.ok(await task.enqueue(null, { after: [...members.slice(1), members[1]] }));
  });

  test('a callback gets the results of its members although the node evicts others', async (t) => {
    const { address, disque } = await single(t, '--maxmemory', '8mb');
    const worker = new Worker(address);
    const task = worker.task('sum', (_, { batch }) => Promise.all(batch.map((member) => member.result())));
    const after = await disque.task('member').enqueueMany([0, 1, 2, 3, 4]);
    const callback = await task.enqueue(null, { after });
    const result = '7'.padEnd(20_000);
    const [bystander] = await disque.addMany('other', ['x'], { keep: 60_000 });
    for (const id of [...after.slice(1).map((member) => member.id), bystander]) await disque.complete(id, result);
    for (let round = 0; (await disque.show(bystander))?.result !== undefined; round++) {
      assert.ok(round < 50, 'no result is evicted');
      const ids = await disque.addMany('other', Array(20).fill('x'), { keep: 3_600_000 });
      await Promise.all(ids.map((id) => disque.complete(id, result)));
    }
    serve(t, worker);
    await disque.complete(after[0].id, '7');
    assert.deepEqual(await callback.result(), Array(5).fill(7));
  });

  test('a producer that may only add jobs can add a callback over them', async (t) => {
    const { address, disque } = await single(t);
    await disque.command('ACL', 'SETUSER', 'web', 'on', '>secret', '%W~*', '+@all');
    const producer = client(t, `disque://web:secret@${address}`);
    const callback = await producer.task('report').enqueue(null, { after: [await producer.task('q').enqueue()] });
    assert.equal((await disque.task('report').handle(callback.id).status()).batch.open, 1);
  });

  test('whoever gets a callback whose batch has failed gives it up', async (t) => {
    t.mock.method(console, 'error', () => {});
    const { address, disque } = await single(t);
    const [worker, runs, hooked] = [new Worker(address), [], []];
    const run = (data) => void runs.push(data);
    worker.task('task', run, { onFinalFailure: (data) => hooked.push(data) });
    worker.task('chunk', (items) => items.forEach(run), { chunk: 5, onFinalFailure: (data) => hooked.push(data) });
    worker.handle('handler', (job) => run(job.json()));
    const member = await disque.task('member').enqueue();
    const callbacks = [];
    for (const queue of ['task', 'chunk', 'handler', 'fetch']) {
      await disque.command('DECLARE', queue, 'FAILUREHOOK');
      // Only the second row of a reply has the field.
      await disque.task(queue).enqueue('fine');
      callbacks.push(await disque.task(queue).enqueue(queue, { after: [member] }));
    }
    await member.cancel();
    await eventually(async () => (await disque.length('fetch')) === 2, 'the callbacks are queued');
    assert.deepEqual(
      (await disque.fetch('fetch', { count: 2 })).map((job) => job.json()),
      ['fine'],
    );
    serve(t, worker);
    for (const callback of callbacks)
      await assert.rejects(callback.result(), ({ error }) => error.includes(member.id) && !error.includes('GiveUp'));
    await eventually(() => hooked.length === 2 && runs.length === 3, 'the hooks have run');
    assert.deepEqual([hooked.sort(), runs], [['chunk', 'task'], Array(3).fill('fine')]);
  });

  test('by default a callback gives up, and so do its dependents', async (t) => {
    const { address, disque } = await single(t);
    const { task, member } = setUp(t, address);
    const [[good, cancelled, dead], [unknown]] = [await member.enqueueMany([1, 2, 3]), forgotten(1)];
    const enqueue = (...after) => task.enqueue(null, { after });
    const [passing, failing] = [await enqueue(good), await enqueue(good, cancelled, dead)];
    const [unsure, dependent] = [await enqueue(good, unknown), await enqueue(passing, failing)];
    const cleanup = await task.enqueue(null, { after: [failing], onlyIfSucceeded: false });
    await disque.nack(dead.id, { dead: true });
    await disque.ack(good.id);
    await cancelled.cancel();
    assert.deepEqual(await passing.result(), [1, 'succeeded']);
    assert.deepEqual(await cleanup.result(), [1, 'failed']);
    for (const [callback, { id }] of [
      [failing, cancelled],
      [dependent, failing],
      [unsure, unknown],
    ])
      await assert.rejects(callback.result(), ({ name, error }) => name === 'JobFailed' && error.includes(id));
    await assert.rejects(task.enqueue(null, { onlyIfSucceeded: true }), /needs the option after/);
  });

  test('a callback has no TTL unless it names one', async (t) => {
    const { disque } = await single(t);
    const [task, day] = [disque.task('report'), 86_400_000];
    const after = [await task.enqueue(null, { delay: 10 * day })];
    const days = async ({ id }) => Math.round((await disque.show(id)).ttl / 86_400);
    assert.ok((await days(await task.enqueue(null, { after }))) > 10_000);
    assert.equal(await days(await task.enqueue(null, { after, ttl: day })), 1);
  });

  for (const first of ['left', 'bottom'])
    test(`a diamond is resumed from the dashboard, beginning with ${first}`, async (t) => {
      const port = await freePort();
      const { address } = await single(t, '--http-port', port, '--http-page', 'yes');
      const [worker, runs] = [new Worker(address).on('error', () => {}), []];
      const step = async (_, { queue, batch }) => {
        const fails = queue === 'left' && !runs.includes(queue);
        runs.push(queue);
        if (fails) throw new Error('a bug');
        return `${queue}(${await Promise.all(batch.map((member) => member.result()))})`;
      };
      const add = (name, ...after) =>
        worker.task(name, step, { maxAttempts: 1 }).enqueue(null, { after, onlyIfSucceeded: true });
      const redrive = async (queue) => {
        const headers = { 'Content-Type': 'application/json', 'X-Disque-Action': 'yes' };
        const body = JSON.stringify({ order: 'queue', state: 'dead', queue });
        const answer = await fetch(`http://127.0.0.1:${port}/api/order`, { method: 'POST', headers, body });
        assert.equal((await answer.json()).jobs, 1);
      };
      const top = await add('top');
      const bottom = await add('bottom', await add('left', top), await add('right', top));
      serve(t, worker);
      await assert.rejects(bottom.result(), { name: 'JobFailed' });
      await redrive(first);
      if (first === 'bottom') assert.equal((await bottom.status()).state, 'delayed');
      await redrive(first === 'left' ? 'bottom' : 'left');
      assert.equal(await bottom.result(), 'bottom(left(top()),right(top()))');
      assert.deepEqual(runs.sort(), ['bottom', 'left', 'left', 'right', 'top']);
    });

  test('a redriven callback is cancelled with its redriven members', async (t) => {
    const { disque } = await single(t);
    const member = await disque.task('member').enqueue();
    const callback = await disque.task('report').enqueue(null, { after: [member] });
    await (await disque.fetch('member'))[0].nack({ dead: true });
    await assert.rejects(callback.result(), { name: 'JobFailed' });
    for (const queue of ['member', 'report']) await disque.redrive(queue);
    const [{ id, state, handle }] = await Array.fromAsync(callback.members());
    assert.deepEqual([id, state, handle.id === id], [member.id, 'open', false]);
    assert.equal(await callback.cancel({ batch: true }), true);
    assert.deepEqual(await statesOf([callback, member]), ['cancelled', 'cancelled']);
  });
});

describe('captured callbacks', () => {
  const worker = new Worker('nowhere.invalid:7711');
  const task = worker.task('report', report);

  test('with onlyIfSucceeded a callback gives up', async (t) => {
    const tasks = capture({ worker });
    t.after(() => tasks.restore());
    const [good, bad] = await worker.task('check', (isFine) => assert.ok(isFine)).enqueueMany([true, false]);
    const failing = await task.enqueue('data', { after: [good, bad], onlyIfSucceeded: true });
    const passing = await task.enqueue('data', { after: [good], onlyIfSucceeded: true });
    assert.deepEqual(tasks.dataOf(task), ['data', 'data']);
    await assert.rejects(tasks.run(), { name: 'AssertionError' });
    await assert.rejects(tasks.run(), ({ message }) => message.includes(bad.id));
    await tasks.run();
    assert.deepEqual(await statesOf([failing, passing]), ['failed', 'succeeded']);
  });

  test('eager callbacks wait for the task that enqueues them', async (t) => {
    const tasks = capture({ worker, eager: true });
    t.after(() => tasks.restore());
    const first = worker.task('first', async (_, job) => {
      const second = await task.enqueue(null, { after: [job], onlyIfSucceeded: true });
      return (await task.enqueue(null, { after: [second], onlyIfSucceeded: true })).id;
    });
    assert.deepEqual(await task.handle(await (await first.enqueue()).result()).result(), [1, 'succeeded']);
  });
});
