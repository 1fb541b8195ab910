// Callbacks of releases before 0.14.0, for which the server may not have waited.

import assert from 'node:assert/strict';
import { describe, test } from 'node:test';

import { Worker } from '../src/index.js';
import { cluster, eventually } from './servers.js';
import { client, single } from './setup.js';
import { serve } from './workers.js';

const SUFFIX = ' only-if-succeeded';
const FORGOTTEN = { queue: 'member', id: `D-00000000-${'A'.repeat(24)}-0001` };

/** No worker serves the members, so each test ends them itself. */
function setUp(t, address) {
  const [worker, disque] = [new Worker(address), client(t, address)];
  const results = (_, { batch }) => Promise.all(batch.map((member) => member.result().catch(({ name }) => name)));
  const task = worker.task('report', results);
  serve(t, worker);
  const add = async (members, suffix = '', ...words) => {
    const body = JSON.stringify({ $after: members.map(({ queue, id }) => [queue, id]), $body: null }) + suffix;
    return task.handle(String(await disque.command('ADDJOB', 'report', body, 5000, 'KEEP', 600, ...words)));
  };
  /** Resolves when a worker has put the callback off once more. */
  const isPutOff = async (callback) => {
    const count = async () => {
      const shown = await disque.command('SHOW', callback.id, 'GLOBAL', 'FOLLOW');
      return shown[shown.map(String).indexOf('additional-deliveries') + 1];
    };
    const before = await count();
    await eventually(async () => (await count()) > before + 1, 'the callback is put off');
  };
  return { disque, add, isPutOff, member: disque.task('member') };
}

describe('a callback of an earlier release', { concurrency: 4, timeout: 120_000 }, () => {
  test('waits for its members and their successors', async (t) => {
    const { disque, add, isPutOff, member } = setUp(t, (await single(t)).address);
    const [chained, ...others] = await member.enqueueMany(Array(600).keys());
    const callback = await add([chained, ...others]);
    await disque.cancel(others.map(({ id }) => id));
    await isPutOff(callback);
    const successor = await disque.chain(chained.id, Object.assign(member.successor(), { result: '7' }));
    await isPutOff(callback);
    await disque.cancel(successor);
    assert.deepEqual(await callback.result(), [7, ...others.map(() => 'JobFailed')]);
  });

  test('checks for success if it has the suffix, even with the marker', async (t) => {
    t.mock.method(console, 'error', () => {});
    const { disque, add, member } = setUp(t, (await single(t)).address);
    const [good, bad] = await member.enqueueMany([1, 2]);
    await Promise.all([disque.complete(good.id, '7'), bad.cancel()]);
    for (const words of [[], ['TASKFORMAT', 1]]) {
      const resultOf = async (...members) => (await add(members, SUFFIX, ...words)).result();
      assert.deepEqual(await resultOf(good), [7]);
      await assert.rejects(resultOf(good, bad), ({ error }) => error.includes(`${bad.id} of member has not succeeded`));
      await assert.rejects(resultOf(good, FORGOTTEN), /is not known; its keep time may have passed/);
    }
  });

  test('waits for the redrive of its member when it is redriven first', async (t) => {
    t.mock.method(console, 'error', () => {});
    const { disque, add, isPutOff, member } = setUp(t, (await single(t)).address);
    const callback = await add([await member.enqueue()], SUFFIX);
    await (await disque.fetch('member'))[0].nack({ dead: true });
    await assert.rejects(callback.result(), /has not succeeded: dead/);
    await disque.redrive('report');
    await isPutOff(callback);
    await disque.redrive('member');
    await isPutOff(callback);
    await disque.complete((await disque.fetch('member'))[0].id, '7');
    assert.deepEqual(await callback.result(), [7]);
  });

  test('tells a forgotten member from one on another node', async (t) => {
    const nodes = await cluster(t, 2);
    const [{ add, isPutOff }, elsewhere] = [setUp(t, nodes[0].address), client(t, nodes[1].address)];
    const member = await elsewhere.task('member').enqueue(null, { replicate: 1 });
    const callback = await add([member, FORGOTTEN]);
    await isPutOff(callback);
    await elsewhere.complete(member.id, '7');
    assert.deepEqual(await callback.result(), [7, 'ResultExpired']);
  });
});
