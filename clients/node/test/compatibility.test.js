// Behaviour that programs written against earlier releases rely on.

import assert from 'node:assert/strict';
import { describe, test } from 'node:test';

import { Then } from '../src/index.js';
import { eventually } from './servers.js';
import { client, infoNumber, latch, single, work } from './setup.js';

/** Takes the job from its worker and delivers it again. */
async function redeliver(disque, id) {
  await disque.nack(id, { delay: 0 });
  return (await disque.fetch('q'))[0];
}

async function twoDeliveries(disque, options) {
  await disque.add('q', 'x', { keep: 60_000, ...options });
  const [late] = await disque.fetch('q');
  return [late, await redeliver(disque, late.id)];
}

describe('compatibility', { concurrency: true, timeout: 60_000 }, () => {
  test('a late ack of an ungrouped job ends it, and further ones resolve', async (t) => {
    const { disque } = await single(t);
    const [late, current] = await twoDeliveries(disque);
    assert.equal(await late.ack(), 1);
    assert.equal((await disque.wait(late.id))[0].reason, 'acknowledged');
    assert.deepEqual([await current.ack(), await late.ack(), await late.nack()], [0, 0, 0]);
  });

  test('an ack of a cancelled job resolves, and the job stays cancelled', async (t) => {
    const { disque } = await single(t);
    const [, job] = await twoDeliveries(disque);
    await disque.cancel(job.id);
    assert.deepEqual([await job.ack(), await job.nack()], [0, 0]);
    assert.equal((await disque.wait(job.id))[0].reason, 'cancelled');
  });

  test('a late nack of an ungrouped job resolves, and leaves the job with its worker', async (t) => {
    const { disque } = await single(t);
    const [late, current] = await twoDeliveries(disque);
    assert.equal(await late.nack(), 0);
    assert.equal((await disque.show(current.id)).nacks, 1);
  });

  test('explicit tokens, renewals and grouped jobs are still fenced', async (t) => {
    const { disque } = await single(t);
    const [late, current] = await twoDeliveries(disque);
    assert.deepEqual([late.token, current.token], [1, 2]);
    const { token } = late;
    const [grouped] = await twoDeliveries(disque, { group: 'g' });
    const calls = [
      () => disque.chain(late.id, new Then('next', 'x'), { token }),
      () => late.nack({ token }),
      () => late.working(),
    ];
    for (const call of [...calls, () => grouped.ack(), () => grouped.nack()])
      await assert.rejects(call, { code: 'STALE' });
  });

  for (const [group, expected] of [
    [undefined, 'done'],
    ['g', 'open'],
  ]) {
    test(`a worker's late success leaves ${group ? 'a grouped' : 'an ungrouped'} job ${expected}`, async (t) => {
      const { address, disque } = await single(t);
      const id = await disque.add('q', 'x', { keep: 60_000, group });
      const [started, finish] = [latch(), latch()];
      const { stop } = work(t, address, { q: () => (started.resolve(), finish) }, { concurrency: 1, grace: 30_000 });
      await started;
      // A grouped job keeps its token until it is delivered again, so a renewal could take it back out of its queue.
      const fetching = disque.fetch('q', { timeout: 30_000 });
      await eventually(async () => (await infoNumber(disque, 'blocked_clients')) === 1, 'a second worker waits');
      await disque.nack(id, { delay: 0 });
      assert.equal((await fetching).length, 1);
      finish.resolve('late');
      await stop();
      const [{ state, result }] = await disque.wait(id, { timeout: 1 });
      assert.deepEqual([state, result?.toString()], [expected, group ? undefined : 'late']);
    });
  }

  test('a command does not wait behind blocked commands', async (t) => {
    const { address, disque: observer } = await single(t);
    const disque = client(t, address, { replyTimeout: 600_000 });
    const id = await disque.add('other', 'x');
    const fetches = Array.from({ length: 20 }, () => disque.command('getjob', 'FROM', 'q'));
    const waits = Array.from({ length: 20 }, () => disque.command(Buffer.from('WAITJOB'), id));
    await eventually(async () => (await infoNumber(observer, 'blocked_clients')) === 40, 'all commands block');
    assert.equal(await disque.command('PING'), 'PONG');
    await disque.command('ACKJOB', id);
    await Promise.all(fetches.map(() => disque.command('ADDJOB', 'q', 'x', 0)));
    await Promise.all([...fetches, ...waits]);
  });

  test("a job's signal and progress can be assigned", async (t) => {
    const { address, disque } = await single(t);
    const { signal } = new AbortController();
    const { stop } = work(t, address, {
      q: (job) => {
        Object.assign(job, { signal, progress: 7 });
        return String(job.signal === signal && { ...job }.signal === signal && job.progress);
      },
    });
    assert.equal(String(await disque.call('q', 'x', { maxDeliveries: 1 })), '7');
    await stop();
  });
});
