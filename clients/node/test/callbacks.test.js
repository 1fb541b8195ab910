// Jobs that wait for jobs: the option `after`, callbacks that the server holds, and those that workers must check.

import assert from 'node:assert/strict';
import { describe, test } from 'node:test';

import { Then, Worker } from '../src/index.js';
import { capture } from '../src/testing.js';
import { cluster, eventually, freePort } from './servers.js';
import { client, single } from './setup.js';
import { serve } from './workers.js';

const HOW_TO_RUN = 'A callback that must run anyway needs onlyIfSucceeded: false';

const forgotten = (count) =>
  Array.from({ length: count }, (_, n) => ({ queue: 'member', id: `D-00000000-${String(n).padStart(24, '0')}-0001` }));

const statesOf = (handles) => Promise.all(handles.map(async (handle) => (await handle.status()).state));
const report = async (_, job) => [job.attempt, ...(await statesOf(job.batch.slice(0, 2)))];
const isHeld = async (disque, { id }) => 'after' in (await disque.show(id));
const wasPutOff = (disque, { id }) =>
  eventually(async () => (await disque.show(id))['additional-deliveries'] > 0, 'the callback is put off');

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
    await assert.rejects(disque.add('q', 'x', { after, group: 'g' }), /GROUP/);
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
      ...(await task.enqueueMany([1, 2], options)),
      task.handle(await disque.chain(await disque.add('first', 'x'), task.successor(null, options))),
    ];
    await disque.ack(after[0].id);
    const batch = { total: 2, open: 1, succeeded: 1, failed: 0, unknown: 0, isPartial: false };
    for (const callback of callbacks)
      assert.deepEqual(await callback.status(), { state: 'delayed', progress: null, attempt: 0, error: null, batch });
    await after[1].cancel();
    for (const callback of callbacks) assert.deepEqual(await callback.result(), [1, 'succeeded', 'cancelled']);
  });

  test('a list of successors fails with the remedy', async (t) => {
    const { address, disque } = await single(t);
    const worker = new Worker(address);
    worker.on('error', () => {});
    const split = worker.task('split', () => [1, 2].map((page) => disque.task('page').successor(page)));
    serve(t, worker);
    await assert.rejects((await split.enqueue()).result(), /a job has one successor/);
  });

  test('a worker waits where the server cannot', async (t) => {
    const { address, disque } = await single(t);
    const { task, member } = setUp(t, address);
    const after = [await member.enqueue()];
    const attributes = Object.fromEntries(Array.from({ length: 16 }, (_, n) => [`a${n}`, 'b']));
    const callbacks = [
      await task.enqueue(null, { after, group: 'g', attributes: { 'disque-after': 'server' } }),
      await task.enqueue(null, { after, attributes }),
      await task.enqueue(null, { after, prepared: 60_000 }),
    ];
    assert.equal((await disque.show(callbacks[0].id)).attributes, undefined);
    await disque.enqueue(callbacks[2].id);
    for (const callback of callbacks) await wasPutOff(disque, callback);
    const unserved = disque.task('unserved');
    const large = [...after, ...forgotten(9999)];
    assert.equal(await isHeld(disque, await unserved.enqueue(null, { after: forgotten(10_001) })), false);
    assert.equal(await isHeld(disque, (await unserved.enqueueMany(Array(11).keys(), { after: large }))[0]), false);
    assert.equal(await isHeld(disque, await unserved.enqueue(null, { after: large })), true);
    await disque.ack(after[0].id);
    for (const callback of callbacks) assert.equal((await callback.result())[1], 'succeeded');
  });

  test('a producer that may only write is refused once', async (t) => {
    const { address, disque } = await single(t);
    await disque.command('ACL', 'SETUSER', 'web', 'on', '>secret', '%W~*', '+@all');
    const { task, member } = setUp(t, address);
    const [producer, after] = [client(t, `disque://web:secret@${address}`), [await member.enqueue()]];
    const before = await commands(disque, 'addjob');
    const callbacks = [];
    while (callbacks.length < 3) callbacks.push(await producer.task('report').enqueue(null, { after }));
    assert.equal((await commands(disque, 'addjob')) - before, 4);
    await assert.rejects(producer.add('q', 'x', { after: [after[0].id] }), { code: 'NOPERM' });
    await wasPutOff(disque, callbacks[0]);
    await disque.ack(after[0].id);
    assert.equal((await task.handle(callbacks[0].id).result())[1], 'succeeded');
  });

  test('by default a callback gives up, and so do its dependents', async (t) => {
    const { address, disque } = await single(t);
    const { task, member } = setUp(t, address);
    const [[good, cancelled, dead], [unknown]] = [await member.enqueueMany([1, 2, 3]), forgotten(1)];
    const enqueue = (...after) => task.enqueue(null, { after });
    const [passing, failing] = [await enqueue(good), await enqueue(good, unknown, cancelled, dead)];
    const [unsure, dependent] = [await enqueue(good, unknown), await enqueue(passing, failing)];
    const cleanup = await task.enqueue(null, { after: [failing], onlyIfSucceeded: false });
    await disque.nack(dead.id, { dead: true });
    await disque.ack(good.id);
    await cancelled.cancel();
    assert.deepEqual(await passing.result(), [1, 'succeeded']);
    assert.deepEqual(await cleanup.result(), [1, 'failed']);
    for (const [callback, text] of [
      [failing, `the member ${cancelled.id} of member has not succeeded: cancelled`],
      [dependent, `the member ${failing.id} of report has not succeeded: dead`],
      [unsure, `the outcome of the member ${unknown.id} of member is not known; its keep time may have passed`],
    ]) {
      await assert.rejects(callback.result(), { name: 'JobFailed' });
      const { attempt, error } = await callback.status();
      assert.deepEqual([attempt, error.split('\n')[0]], [1, `GiveUp: ${text}. ${HOW_TO_RUN}`]);
    }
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
      const { address, disque } = await single(t, '--http-port', port, '--http-page', 'yes');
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
      const [, id] = await disque.command('SHOW', bottom.id, 'GLOBAL', 'FOLLOW');
      if (first === 'bottom') await wasPutOff(disque, { id: String(id) });
      await redrive(first === 'left' ? 'bottom' : 'left');
      assert.equal(await bottom.result(), 'bottom(left(top()),right(top()))');
      assert.deepEqual(runs.sort(), ['bottom', 'left', 'left', 'right', 'top']);
    });

  test('in a cluster, forgotten members need no long wait, and one on another node is found', async (t) => {
    const nodes = await cluster(t, 3);
    const [disque, elsewhere] = nodes.map(({ address }) => client(t, address));
    const { task } = setUp(t, nodes[0].address);
    let waits = 0;
    // If a node needs more than a second for SHOW, the worker rightly waits after all, so the test tries again.
    await eventually(async () => {
      const before = waits;
      const quick = await task.enqueue(null, { after: forgotten(3), onlyIfSucceeded: false });
      await eventually(async () => (await quick.status()).state === 'succeeded', 'the callback has run');
      waits = await commands(disque, 'waitjob');
      return waits === before + 1;
    }, 'a callback needs only one WAITJOB');
    const member = { queue: 'member', id: await elsewhere.add('member', 'x', { replicate: 1, keep: 60_000 }) };
    const early = await task.enqueue(null, { after: [member, ...forgotten(1)], onlyIfSucceeded: false });
    await disque.enqueue(early.id);
    await eventually(async () => (await commands(disque, 'waitjob')) > waits + 1, 'the worker waits for the member');
    await elsewhere.ack(member.id);
    assert.equal((await early.result())[1], 'succeeded');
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
    await assert.rejects(tasks.run(), {
      message: `the member ${bad.id} of check has not succeeded: dead. ${HOW_TO_RUN}`,
    });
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
