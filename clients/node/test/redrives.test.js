// The handle of a job that is redriven.

import assert from 'node:assert/strict';
import { describe, test } from 'node:test';

import { cluster, eventually } from './servers.js';
import { client } from './setup.js';

async function setUp(t) {
  const nodes = await cluster(t, 3);
  const [task, disque] = [client(t, nodes[0].address).task('q'), client(t, nodes[1].address)];
  const next = async () => (await disque.fetch('q', { timeout: 20_000 }))[0];
  const fail = async (reason) => (await next()).nack({ dead: true, reason });
  const redrive = () => eventually(() => disque.redrive('q'), 'the dead letter is redriven');
  return { task, disque, next, fail, redrive };
}

describe('a handle', { concurrency: true, timeout: 120_000 }, () => {
  test('follows each redrive', async (t) => {
    const { task, disque, next, fail, redrive } = await setUp(t);
    const handle = await task.enqueue();
    for (const error of ['bug 1', 'bug 2', 'bug 3', 'bug 4', 'bug 5']) {
      await fail(error);
      await eventually(async () => (await handle.status()).error === error, 'it has failed');
      await assert.rejects(handle.result(), { name: 'JobFailed', id: handle.id, error });
      await redrive();
      assert.partialDeepStrictEqual(await handle.status(), {
        state: 'waiting',
        progress: null,
        attempt: 0,
        error: null,
      });
      await assert.rejects(handle.result({ timeout: 10 }), { name: 'TimedOut' });
    }
    const result = handle.result();
    await disque.complete((await next()).id, '42');
    assert.equal(await result, 42);
    await eventually(async () => (await handle.status()).state === 'succeeded', 'its node knows');
  });

  test('follows when the earlier outcomes are gone', async (t) => {
    const { task, fail, redrive } = await setUp(t);
    const handle = await task.enqueue(null, { keep: 0 });
    for (let n = 0; n < 3; n++) await fail('bug').then(redrive);
    await eventually(async () => (await handle.status()).state === 'waiting', 'it is found');
    await assert.rejects(handle.result({ timeout: 10 }), { name: 'TimedOut' });
  });

  test('cancels a redriven job at another node, which refuses to show its dead letter', async (t) => {
    const [holder, other] = await cluster(t, 2);
    for (const { address } of [holder, other])
      await client(t, address).command('ACL', 'SETUSER', 'web', 'on', '>secret', '~q', '+@all');
    const disque = client(t, holder.address);
    const id = await disque.add('q', 'null', { replicate: 1, keep: 60_000 });
    const [job] = await disque.fetch('q', { timeout: 20_000 });
    await job.nack({ dead: true });
    await eventually(() => disque.redrive('q'), 'the dead letter is redriven');
    const handle = client(t, `disque://web:secret@${other.address}`).task('q').handle(id);
    assert.equal(await handle.cancel(), true);
    await assert.rejects(handle.result(), { name: 'JobFailed', reason: 'cancelled' });
  });

  test('cancels the redriven job', async (t) => {
    const { task, fail, redrive } = await setUp(t);
    const handle = await task.enqueue();
    await fail('bug').then(redrive);
    await handle.cancel();
    await assert.rejects(handle.result(), { name: 'JobFailed', reason: 'cancelled' });
  });
});
