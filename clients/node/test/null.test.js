// An option that is null counts as not given. Null is never sent as text or as zero.

import assert from 'node:assert/strict';
import { describe, test } from 'node:test';

import { Disque, TryAgain, Worker } from '../src/index.js';
import { startServer } from '../src/testing.js';
import { eventually } from './servers.js';
import { aborted, allDone, client, infoNumber, latch, single, work } from './setup.js';

const nulls = (names) => Object.fromEntries(names.split(' ').map((name) => [name, null]));
const ADD = nulls(
  'timeout delay retry ttl replicate maxDeliveries backoff maxLength asynchronous sync attributes key window replace keep priority group at prepared',
);
const CLIENT = nulls('tls poolSize maxBlocking connectTimeout replyTimeout rounds refresh');

/** The fields of SHOW that do not depend on the time or the ID. */
async function settings(disque, id) {
  const shown = await disque.show(id);
  for (const name of ['id', 'ctime', 'ttl', 'next-requeue-within', 'next-awake-within']) delete shown[name];
  return shown;
}

describe('null', { concurrency: true, timeout: 60_000 }, () => {
  test('a null key does not deduplicate', async (t) => {
    const { disque } = await single(t);
    for (let n = 0; n < 3; n++) await disque.add('q', 'x', { key: null });
    assert.equal(await disque.length('q'), 3);
  });

  test('null job options give a plain job, by every method that adds one', async (t) => {
    const { disque } = await single(t);
    const plain = await settings(disque, await disque.add('q', 'x'));
    const methods = [
      (options) => disque.add('q', 'x', options),
      async (options) => (await disque.addMany('q', ['x'], options))[0],
    ];
    const inherited = Object.create(ADD);
    for (const options of [
      { retry: null },
      ADD,
      inherited,
      Object.freeze({ ...ADD }),
      null,
      { attributes: { a: null, b: undefined } },
    ]) {
      for (const add of methods) assert.deepEqual(await settings(disque, await add(options)), plain);
    }
    assert.equal((await disque.show(await disque.prepared('q', 'x', (id) => id, ADD))).retry, plain.retry);
    await disque.setSchedule('s', { ...ADD, ...nulls('cron tz missed'), every: 3_600_000, queue: 'q', body: 'x' });
    assert.deepEqual((await disque.schedule('s')).options, {});
  });

  test('inherited options and zeros still count', async (t) => {
    const { disque } = await single(t);
    assert.equal((await disque.show(await disque.add('q', 'x', Object.create({ retry: 0 })))).retry, 0);
  });

  test('null timeouts, leases and results are the defaults', async (t) => {
    const { address, disque: observer } = await single(t);
    const disque = client(t, address, CLIENT);
    const fetching = disque.fetch('q', nulls('count timeout lease signal'));
    await eventually(async () => (await infoNumber(observer, 'blocked_clients')) === 1, 'the fetch waits');
    const calling = disque.call('q', 'x', { ...ADD, signal: null });
    const [job] = await fetching;
    assert.equal(await job.working(nulls('lease progress token')), 300_000);
    assert.equal((await disque.show(job.id)).progress, undefined);
    const waiting = disque.wait(job.id, nulls('timeout signal'));
    await eventually(async () => (await infoNumber(observer, 'blocked_clients')) === 2, 'both wait');
    await disque.complete(job.id, null, null);
    assert.equal(await calling, undefined);
    assert.deepEqual(await waiting, [{ id: job.id, state: 'done', reason: 'acknowledged' }]);
  });

  test('a null delay keeps the backoff, and a null token keeps the fence', async (t) => {
    const { disque } = await single(t);
    const id = await disque.add('q', 'x', { backoff: 100_000, group: 'g' });
    const [late] = await disque.fetch('q');
    await late.nack(nulls('delay reason dead token'));
    assert.equal(await disque.length('q'), 0);
    assert.equal((await disque.show(id))['last-error'], undefined);
    await disque.enqueue(id);
    await disque.fetch('q');
    await assert.rejects(late.nack({ token: null }), { code: 'STALE' });
    await assert.rejects(late.working({ token: null }), { code: 'STALE' });
  });

  test('null policies, filters and counts are not given', async (t) => {
    const { disque } = await single(t);
    const before = await disque.policy('q');
    await disque.setPolicy('q', { ...nulls('deadQueue retry backoff fair'), maxDeliveries: 1 });
    assert.deepEqual(await disque.policy('q'), { ...before, maxDeliveries: '1' });
    await disque.bind('topic', 'q', null);
    assert.deepEqual(await disque.bindings(null), [{ topic: 'topic', queue: 'q', where: null }]);
    await disque.add('q', 'x');
    await (await disque.fetch('q', null))[0].nack(null);
    assert.equal((await disque.deadLetters('q', { count: null })).length, 1);
    assert.equal(await disque.redrive('q', { find: null }), 1);
  });

  test('null is refused where a value is required, except as a JSON body', async (t) => {
    const { address, disque } = await single(t);
    for (const missing of [null, undefined]) {
      await assert.rejects(disque.add(missing, 'x'), TypeError);
      await assert.rejects(disque.add('q', 'x', { backoff: [missing, 1000] }), TypeError);
      await assert.rejects(disque.fetch([missing], { timeout: 0 }), TypeError);
      await assert.rejects(disque.bind('topic', missing), TypeError);
      await assert.rejects(disque.setSchedule('s', { every: 1000, queue: missing, body: 'x' }), TypeError);
      await assert.rejects(disque.command('ADDJOB', 'q', missing, 0), TypeError);
      assert.throws(() => new Disque([address, missing]), TypeError);
      assert.throws(() => new Worker(address).handle(missing, () => {}), TypeError);
    }
    assert.equal(await infoNumber(disque, 'registered_jobs'), 0);
    assert.equal((await disque.show(await disque.add('q', null))).body, 'null');
  });

  test('a worker with null options has the defaults', async (t) => {
    const { address, disque } = await single(t);
    const worker = new Worker(address, { ...CLIENT, ...nulls('concurrency grace timeLimit renewInterval') });
    assert.deepEqual([worker.concurrency, worker.grace], [10, 30_000]);
    worker.handle('a', () => {}, null).handle('b', () => {}, { timeLimit: () => null });
    t.after(() => worker.stop());
    const running = worker.run(null);
    await Promise.all(['a', 'b'].map((queue) => disque.add(queue, 'x')));
    await allDone(disque);
    worker.stop();
    await running;
  });

  test("a null time limit of a handler is the worker's", async (t) => {
    const { address, disque } = await single(t);
    const reason = latch();
    const worker = new Worker(address, { timeLimit: 10, grace: 0 }).on('error', () => {});
    worker.handle('q', async (job) => reason.resolve(await aborted(job)), { timeLimit: null });
    t.after(() => worker.stop());
    void worker.run();
    await disque.add('q', 'x');
    assert.equal(await reason, 'time-limit');
  });

  test('null is no progress report and no reason', async (t) => {
    const { address, disque } = await single(t);
    const id = await disque.add('q', 'x', { backoff: 100_000 });
    const finish = latch();
    const handler = async (job) => {
      job.progress('half');
      job.progress(null);
      await finish;
      throw new TryAgain(null, null);
    };
    const { stop } = work(t, address, { q: handler }, { grace: 30_000 });
    await eventually(async () => (await disque.show(id)).progress, 'progress is shown');
    assert.equal((await disque.show(id)).progress, 'half');
    finish.resolve();
    await stop();
    assert.equal((await disque.show(id))['last-error'], undefined);
  });

  test('a temporary server takes null options', async (t) => {
    const server = await startServer(nulls('program args timeout'));
    t.after(() => server.stop());
    assert.equal(await client(t, server.address, null).length('q'), 0);
  });
});
