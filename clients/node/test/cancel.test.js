// `cancel` and `status` of a handle, at nodes that have no replica of its job.

import assert from 'node:assert/strict';
import { test } from 'node:test';

import { CLUSTER } from '../src/internal.js';
import { cluster, eventually } from './servers.js';
import { client } from './setup.js';

test('every node reports a cancellation as one', { timeout: 120_000 }, async (t) => {
  const clients = (await cluster(t, 5)).map(({ address }) => client(t, address));
  const [own, ...others] = clients.map((disque) => disque.task('q'));
  const unkept = clients.slice(1).map((disque) => disque.task('q', { keep: 0 }));

  await t.test('also of a job that leaves no outcome, and only once', async () => {
    for (const [n, other] of unkept.entries()) {
      const { id } = await own.enqueue(null, { replicate: 1, key: `k${n}`, keep: 0 });
      assert.equal(await other.handle(id).cancel(), true);
      await eventually(async () => (await clients[0].command('QLEN', 'q')) === 0, 'its holder has ended it');
      assert.equal(await other.handle(id).cancel(), false);
    }
  });

  await t.test('but not of a job that has succeeded', async () => {
    const { id } = await own.enqueue(null, { replicate: 1, key: 'done', keep: 0 });
    await clients[0].command('ACKJOB', id);
    assert.equal(await unkept[0].handle(id).cancel(), false);
  });

  await t.test('while the node still passes the cancellation on', async (t) => {
    const handle = await own.enqueue(null, { replicate: 1 });
    await handle.cancel();
    const nodes = clients[1][CLUSTER];
    await eventually(async () => (await nodes.discover()).length === 5, 'the client knows all nodes');
    const exchange = nodes.exchange.bind(nodes);
    // The node's record of it lasts only for a round trip.
    t.mock.method(nodes, 'exchange', async (build, options) => {
      const answer = await exchange(build, options);
      const isOwn = build()[1] === handle.id && !answer.reply;
      return isOwn ? { ...answer, reply: ['id', handle.id, 'queue', null, 'state', 'acked'] } : answer;
    });
    assert.equal((await others[0].handle(handle.id).status()).state, 'cancelled');
  });
});

test('a cancellation frees its key for a call that does not await it', async (t) => {
  const [node] = await cluster(t, 1);
  const task = client(t, node.address).task('q');
  const first = await task.enqueue(1, { key: 'k' });
  const [, second] = await Promise.all([task.handle(first.id).cancel(), task.enqueue(2, { key: 'k' })]);
  assert.equal((await second.status()).state, 'waiting');
});

test('a silent holder does not keep a cancellation from being sent', { timeout: 120_000 }, async (t) => {
  const [holder, other] = await cluster(t, 2);
  const handle = await client(t, holder.address).task('q').enqueue(null, { replicate: 1 });
  const task = client(t, other.address).task('q', { enqueueTimeout: 200, keep: 0 });
  await eventually(
    async () =>
      (
        await task
          .handle(handle.id)
          .status()
          .catch(() => ({}))
      ).state === 'waiting',
    'it is found',
  );
  holder.process.kill('SIGSTOP');
  await task
    .handle(handle.id)
    .cancel()
    .catch(() => {});
  holder.process.kill('SIGCONT');
  await eventually(async () => (await handle.status()).state === 'cancelled', 'it is cancelled');
});
