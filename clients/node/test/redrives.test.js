// The handle of a job that is redriven.

import assert from 'node:assert/strict';
import { describe, test } from 'node:test';

import { Refused } from '../src/errors.js';
import { CLUSTER } from '../src/internal.js';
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

/** Makes the servers seem to lack SHOW … GLOBAL, so that the client searches the nodes. */
function refuseGlobal(t, disque) {
  const send = disque[CLUSTER].send.bind(disque[CLUSTER]);
  const refusal = new Refused("ERR wrong number of arguments for 'show' command");
  return t.mock.method(disque[CLUSTER], 'send', (words, options) =>
    words[2] === 'GLOBAL' ? Promise.reject(refusal) : send(words, options),
  );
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
      assert.deepEqual(await handle.status(), { state: 'waiting', progress: null, attempt: 0, error: null });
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

  test('asks once, as soon as the servers are upgraded', async (t) => {
    const { task, disque, fail, redrive } = await setUp(t);
    const handle = disque.task('q').handle((await task.enqueue()).id);
    await fail('bug').then(redrive);
    const older = refuseGlobal(t, disque);
    assert.equal((await handle.status()).state, 'waiting');
    older.mock.restore();
    const [exchange, sendTo] = ['exchange', 'sendTo'].map((name) => t.mock.method(disque[CLUSTER], name));
    assert.equal((await handle.status()).state, 'waiting');
    assert.deepEqual([exchange.mock.callCount(), sendTo.mock.callCount()], [1, 0]);
  });

  test('on older servers, looks for all possible redrives of a forgotten job at once, and only once', async (t) => {
    const { disque } = await setUp(t);
    refuseGlobal(t, disque);
    const cluster = disque[CLUSTER];
    const exchange = cluster.exchange.bind(cluster);
    const [asked, rounds] = [[], []];
    let open = 0;
    t.mock.method(cluster, 'exchange', (build, options) => {
      asked.push(build()[1]);
      if (open++ === 0) rounds.push(build()[1]);
      return exchange(build, options).finally(() => open--);
    });
    const handle = disque.task('q').handle(`D-00000000-${'A'.repeat(24)}-ffff`);
    assert.equal((await handle.status()).state, 'unknown');
    assert.equal(rounds.length, 3, 'the job, its dead letter, and the rest');
    assert.deepEqual(asked, [...new Set(asked)]);
  });

  test('on older servers, waits only once for a silent node when it cancels a forgotten job', async (t) => {
    const { task, disque, fail, redrive } = await setUp(t);
    const { id } = await task.enqueue(null, { keep: 0 });
    await fail('bug').then(redrive);
    const cluster = disque[CLUSTER];
    await eventually(async () => (await cluster.discover()).length === 3, 'the client knows all nodes');
    refuseGlobal(t, disque);
    const sendTo = t.mock.method(cluster, 'sendTo', () => new Promise(() => {}));
    const forgotten = disque.task('q').handle(`D-00000000-${'A'.repeat(24)}-ffff`);
    assert.equal(await forgotten.cancel(), false);
    assert.equal(sendTo.mock.callCount(), 2, 'each of the other nodes is asked once');
    await eventually(() => disque.task('q').handle(id).cancel(), 'a redriven job is still found');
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

  test('on older servers, looks for no redrive of a dead letter that was acknowledged', async (t) => {
    const { task, disque, fail } = await setUp(t);
    const { id } = await task.enqueue();
    await fail('bug');
    const [letter] = await disque.fetch('q.dead', { timeout: 20_000 });
    await letter.ack();
    refuseGlobal(t, disque);
    const handle = disque.task('q').handle(id);
    await assert.rejects(handle.result(), { name: 'JobFailed' });
    const exchange = t.mock.method(disque[CLUSTER], 'exchange');
    assert.equal((await handle.status()).state, 'failed');
    await handle.cancel();
    const asked = exchange.mock.calls.map(({ arguments: [build] }) => build()).filter(([name]) => name === 'SHOW');
    assert.deepEqual(new Set(asked.map(([, each]) => each)), new Set([id, letter.id]));
  });

  test('cancels the redriven job', async (t) => {
    const { task, fail, redrive } = await setUp(t);
    const handle = await task.enqueue();
    await fail('bug').then(redrive);
    await handle.cancel();
    await assert.rejects(handle.result(), { name: 'JobFailed', reason: 'cancelled' });
  });
});
