// Typed tasks: their options, data and handles.

import assert from 'node:assert/strict';
import { describe, test } from 'node:test';

import { z } from 'zod';

import { GiveUp, NoResult, Snooze, Then, Worker } from '../src/index.js';
import { cluster, eventually } from './servers.js';
import { client, latch, single } from './setup.js';
import { serve } from './workers.js';

const DAY = 86_400_000;

const fail = () => Promise.reject(new RangeError('no'));
const reaches = (handle, state) =>
  eventually(async () => (await handle.status()).state === state, `the job is ${state}`);

/** A job without a TTL shows one of decades. */
const ttlIn = (unit, { ttl }) => (ttl > 2 ** 30 ? null : Math.round(ttl / unit));

describe('tasks', { concurrency: 4, timeout: 120_000 }, () => {
  test('a task has no ttl unless it names one, which counts from when it is due', async (t) => {
    const { disque } = await single(t);
    const task = disque.task('q');
    const days = async (id) => ttlIn(86_400, await disque.show(id));
    const cases = [
      [{}, null],
      [{ delay: 40 * DAY }, null],
      [{ at: new Date(Date.now() + 40 * DAY) }, null],
      [{ ttl: 3 * DAY, delay: DAY }, 4],
      [{ ttl: null }, null],
    ];
    for (const [options, expected] of cases) {
      assert.equal(await days((await task.enqueue(1, options)).id), expected);
      assert.equal(await days((await disque.task('q', options).enqueue(1)).id), expected);
      assert.equal(
        await days(await disque.chain(await disque.add('first', 'x'), task.successor(1, options))),
        expected,
      );
    }
  });

  test("the default lease gives way to the queue's policy and to a short TTL", async (t) => {
    const { disque } = await single(t);
    const settings = async (queue, options) => {
      const shown = await disque.show((await disque.task(queue).enqueue(1, options)).id);
      return [shown.retry, ttlIn(3600, shown)];
    };
    assert.deepEqual(await settings('q'), [60, null]);
    assert.deepEqual(await settings('q', { lease: 7000 }), [7, null]);
    assert.deepEqual(await settings('q', { ttl: 20_000 }), [2, 0]);
    for (const [policy, expected] of [
      [{ ttl: '90d' }, [60, 2160]],
      [{ ttl: '1m30s' }, [9, 0]],
      [{ retry: 0 }, [0, null]],
    ]) {
      await disque.deletePolicy('q*');
      await disque.setPolicy('q*', policy);
      assert.deepEqual(await settings('q'), expected);
    }
  });

  test('a user who may not read policies or schedules can enqueue and run tasks', async (t) => {
    const { address, disque } = await single(t);
    await disque.command('ACL', 'SETUSER', 'web', 'on', '>secret', '~*', '+@all', '-qconf', '-cron');
    const worker = new Worker(`disque://web:secret@${address}`);
    const handle = await worker.task('q', () => 'done').enqueue();
    assert.equal((await disque.show(handle.id)).retry, 60);
    const errors = serve(t, worker);
    assert.deepEqual([await handle.result(), errors], ['done', []]);
  });

  test('options have clear names, and the misleading ones are refused', async (t) => {
    const { disque } = await single(t);
    const { id } = await disque
      .task('clear', { maxDeliveries: 9 })
      .enqueue(1, { maxAttempts: 2, lease: 900, enqueueTimeout: 9000 });
    assert.equal((await disque.show(id))['max-deliveries'], 2);
    assert.throws(() => disque.task('q', { maxAttempts: 1, maxDeliveries: 1 }), /are two names/);
    assert.throws(() => new Worker().task('q', () => {}, { timeout: 5000 }), /'timeLimit'.*'enqueueTimeout'/);
    await assert.rejects(disque.task('q').enqueue(1, { retry: 3 }), /'maxAttempts'.*'lease'/);
  });

  test('a handle has the ID of its job as the server writes it', async (t) => {
    const { address, disque } = await single(t);
    const worker = new Worker(address);
    const task = worker.task('q', (_, job) => job.id);
    const ids = (await task.enqueueMany(Array(30).fill(null))).map(({ id }) => id);
    assert.deepEqual(ids.map(encodeURIComponent), ids);
    assert.deepEqual(await Promise.all(ids.map(async (id) => (await disque.show(id)).id)), ids);
    serve(t, worker);
    assert.deepEqual(await Promise.all(ids.map((id) => task.handle(id).result())), ids);
    const old = `D-00000000-${'/+'.repeat(12)}-0001`;
    assert.deepEqual([task.handle(old).id, (await task.handle('mistyped').status()).state], [old, 'unknown']);
  });

  test('a handle shows an error that the server has shortened', async (t) => {
    const { disque } = await single(t);
    const handle = await disque.task('q').enqueue();
    await disque.fetch('q');
    await disque.nack(handle.id, { dead: true, reason: 'RangeError: x\n[shortened at maxmemory]' });
    await assert.rejects(handle.result(), /dead: RangeError: x$/);
  });

  test('an ID may be given in base64url', async (t) => {
    const { disque } = await single(t);
    const ids = await disque.addMany('q', Array(60).fill('1'), { keep: 60_000 });
    await disque.fetch('q', { count: 60 });
    await disque.nack(ids, { dead: true, reason: 'no' });
    const letter = (await disque.deadLetters('q')).find(({ id }) => /[+/]/.test(id));
    await disque.cancel(letter.id);
    const id = letter.id.replaceAll('+', '-').replaceAll('/', '_');
    assert.deepEqual(
      (await disque.wait([id, letter.id], { timeout: 1 })).map((end) => end.id),
      [id, letter.id],
    );
  });

  test('a snooze is neither an attempt nor a failure', async (t) => {
    const worker = new Worker((await single(t)).address);
    const seen = [];
    const task = worker.task('q', async (_, job) => {
      seen.push([job.attempt, job.failures, (await task.handle(job.id).status()).attempt]);
      if (seen.length < 4) throw seen.length === 2 ? new Error('no') : new Snooze('busy', { delay: 0 });
    });
    serve(t, worker);
    await (await task.enqueue()).result();
    assert.deepEqual(seen, [
      [1, 0, 1],
      [1, 0, 1],
      [2, 1, 2],
      [2, 1, 2],
    ]);
  });

  test('code that reads the attempt and snoozes again gets one error', async (t) => {
    const worker = new Worker((await single(t)).address);
    const declare = (name, snoozes, { readsAttempt }) =>
      worker.task(name, (_, job) => {
        if ((!readsAttempt || job.attempt === 1) && job.additionalDeliveries < snoozes)
          throw new Snooze('busy', { delay: 0 });
      });
    const tasks = [
      declare('once', 1, { readsAttempt: true }),
      declare('polls', 3, { readsAttempt: false }),
      declare('stuck', 3, { readsAttempt: true }),
    ];
    const [errors, queues] = [serve(t, worker), []];
    worker.on('error', (_, job) => queues.push(job.queue));
    for (const task of tasks) await (await task.enqueue()).result();
    assert.deepEqual(queues, ['stuck']);
    assert.match(errors[0].message, /snoozed again at attempt 1.*test job.additionalDeliveries/);
  });

  test('a successor waits for room, and its refusal is no failure', async (t) => {
    const { address, disque } = await single(t);
    let runs = 0;
    const worker = new Worker(address).handle('q', () => (runs++, new Then('full', 'x')));
    await disque.setPolicy('full', { maxLength: 1 });
    const blocker = await disque.add('full', 'x');
    const first = await disque.add('q', 'x', { maxDeliveries: 1, keep: 60_000 });
    const errors = serve(t, worker);
    await eventually(() => errors.length === 1, 'it is refused');
    await disque.cancel(blocker);
    assert.deepEqual([(await disque.wait(first))[0].reason, runs], ['acknowledged', 1]);
    const second = await disque.add('q', 'x', { maxDeliveries: 1 });
    await eventually(() => errors.length === 2, 'the next is refused');
    worker.stop();
    await eventually(async () => (await disque.show(second))['last-error'], 'it is given back');
    assert.equal((await disque.show(second)).nacks, 0);
  });

  test('a handle at any node has the status, the progress and the error', async (t) => {
    const nodes = await cluster(t, 3);
    const worker = new Worker(nodes[0].address);
    const release = latch();
    worker.task('q', async (what, job) => {
      if (what === 'retry') await fail();
      if (what === 'fail') throw new GiveUp('no such user', { cause: new Error('not found') });
      job.progress('3 of 10');
      await release;
    });
    const task = client(t, nodes[1].address).task('q', { replicate: 2, backoff: 600_000 });
    const observed = async (...args) =>
      client(t, nodes[2].address)
        .task('q')
        .handle((await task.enqueue(...args)).id);
    const [slow, retried, failed, later] = [
      await observed('slow'),
      await observed('retry'),
      await observed('fail'),
      await observed(1, { delay: DAY }),
    ];
    await reaches(slow, 'waiting');
    await reaches(later, 'delayed');
    await later.cancel();
    await reaches(later, 'cancelled');
    serve(t, worker);
    await eventually(async () => (await slow.status()).progress, 'there is progress');
    await reaches(slow, 'running');
    assert.deepEqual(await slow.status(), {
      state: 'running',
      progress: '3 of 10',
      attempt: 1,
      error: null,
      why: null,
    });
    release.resolve();
    await reaches(slow, 'succeeded');
    await eventually(async () => /^RangeError: no\n +at /.test((await retried.status()).error), 'it has failed once');
    await reaches(retried, 'retrying');
    await assert.rejects(failed.result(), {
      name: 'JobFailed',
      reason: 'dead',
      message: /no such user$/,
      error: /Caused by Error: not found/,
    });
    await reaches(failed, 'failed');
    assert.match((await failed.status()).error, /no such user/);
  });

  test('on three nodes, an expired result is no timeout and no failure, and a dead letter outlasts it', async (t) => {
    const nodes = await cluster(t, 3);
    const worker = new Worker(nodes[0].address);
    const done = await worker.task('done', () => 1, { keep: 200 }).enqueue();
    const dead = await worker.task('dead', fail, { keep: 200, maxAttempts: 1 }).enqueue();
    serve(t, worker);
    const clients = nodes.map((node) => client(t, node.address));
    const isForgotten = async ({ id }) =>
      (await Promise.all(clients.map((disque) => disque.show(id)))).every((shown) => !shown);
    await eventually(async () => (await isForgotten(done)) && isForgotten(dead), 'both are forgotten');
    for (const timeout of [1, 20_000]) {
      // While a node is slow to answer, the job may still exist there. To a short WAITJOB alone, it is open however often it asks.
      const conclusion = async (handle) => {
        let result;
        const isConclusive = () =>
          (result = handle.result({ timeout })).then(
            () => true,
            ({ name }) => name !== 'TimedOut',
          );
        await eventually(isConclusive, 'all nodes have answered');
        return result;
      };
      await assert.rejects(conclusion(done), (error) => error.name === 'ResultExpired' && error instanceof NoResult);
      await assert.rejects(conclusion(dead), { name: 'JobFailed', error: /^RangeError/ });
    }
    assert.deepEqual([(await done.status()).state, (await dead.status()).state], ['unknown', 'failed']);
  });

  test('with a schema, dates arrive as dates, text stays text, and the body is plain JSON', async (t) => {
    const { address, disque } = await single(t);
    const worker = new Worker(address);
    const schema = z.object({
      at: z.date(),
      note: z.string(),
      list: z.array(z.union([z.object({ on: z.date() }), z.number()])),
    });
    const received = [];
    const task = worker.task('q', (data) => void received.push(data), { schema });
    const at = new Date('2027-03-01T08:00:00Z');
    const data = { at, note: at.toISOString(), list: [1, { on: at }] };
    const handle = await task.enqueue(data);
    assert.equal((await disque.show(handle.id)).body, JSON.stringify(data));
    await assert.rejects(task.enqueue({ ...data, note: 1 }), {
      name: 'TypeError',
      message: /does not fit the task q: note: [^;]*$/,
    });
    serve(t, worker);
    await handle.result();
    await disque.call('q', { ...data, at: '2027-03-01T09:00:00.000000+01:00' });
    assert.deepEqual(received, [data, data]);
  });

  test('a successor that does not fit its schema fails the job that returns it', async (t) => {
    const { address } = await single(t);
    const worker = new Worker(address);
    const next = worker.task('next', () => {}, { schema: z.number() });
    const first = worker.task('first', () => next.successor('text'), { maxAttempts: 1 });
    serve(t, worker);
    await assert.rejects((await first.enqueue()).result(), /does not fit the task next/);
  });

  test('a job that an old worker does not understand waits for a new one, and uses no attempt', async (t) => {
    const { address, disque } = await single(t);
    const old = new Worker(address);
    old.task('q', () => 'old', { schema: z.strictObject({}) });
    const errors = serve(t, old);
    const handle = await disque.task('q').enqueue({ locale: 'de' }, { maxAttempts: 1 });
    await eventually(async () => (await disque.show(handle.id))['additional-deliveries'] >= 2, 'it was offered twice');
    assert.match((await handle.status()).error, /^NeedsNewerWorker: since \d{4}-[\d-]+T[\d:]+Z: .*locale/);
    const newer = new Worker(address);
    newer.task('q', ({ locale }) => locale, { schema: z.object({ locale: z.string() }) });
    serve(t, newer);
    old.stop();
    assert.deepEqual([await handle.result(), errors.length], ['de', 1]);
  });

  test('such a job is dead-lettered after the deploy window, and a raw job at once', async (t) => {
    const { address, disque } = await single(t);
    for (const [queue, deployWindow] of [
      ['short', 1500],
      ['long', DAY],
    ]) {
      const worker = new Worker(address, { deployWindow });
      worker.task(queue, () => {}, { schema: z.number() });
      serve(t, worker);
    }
    await assert.rejects((await disque.task('short').enqueue('text')).result(), /does not fit the task short/);
    await assert.rejects(disque.call('long', '"text"'), { reason: 'dead' });
  });

  test('a job that arrives during a stop returns, with only the permission to consume', async (t) => {
    const { address, disque } = await single(t);
    await disque.command('ACL', 'SETUSER', 'worker', 'on', '>secret', '~*', '+@consume', '+@connection');
    const worker = new Worker(`disque://worker:secret@${address}`).handle('q', () => {});
    const fetch = worker.disque.fetch.bind(worker.disque);
    worker.disque.fetch = (...args) => fetch(...args).finally(() => worker.stop());
    const id = await disque.add('q', 'x', { maxDeliveries: 1 });
    await worker.run();
    const { state, nacks } = await disque.show(id);
    assert.deepEqual([state, nacks], ['queued', 0]);
  });

  test('without SHOW, such a job waits too, and a callback still runs', async (t) => {
    const { address, disque } = await single(t);
    await disque.command('ACL', 'SETUSER', 'worker', 'on', '>secret', '~*', '+@consume', '+@connection', '+waitjob');
    const worker = new Worker(`disque://worker:secret@${address}`);
    worker.task('q', (number) => number, { schema: z.number() });
    serve(t, worker);
    const task = disque.task('q', { maxAttempts: 1 });
    const misfit = await task.enqueue('text');
    const callback = await task.enqueue(1, { after: [misfit], onlyIfSucceeded: false });
    await eventually(async () => /^NeedsNewerWorker/.test((await misfit.status()).error), 'it waits');
    await reaches(callback, 'delayed');
    await misfit.cancel();
    assert.equal(await callback.result(), 1);
  });

  test("a task's attempts hold for other producers, unless they choose their own", async (t) => {
    const { address, disque } = await single(t);
    await disque.setPolicy('*', { backoff: 1 });
    await disque.setPolicy('policy', { maxDeliveries: 7 });
    const worker = new Worker(address);
    const runs = new Map();
    const count = (name) => (runs.set(name, (runs.get(name) ?? 0) + 1), fail());
    const once = worker.task('once', count, { maxAttempts: 1 });
    for (const queue of ['plain', 'policy']) worker.task(queue, count);
    serve(t, worker);
    const raw = (queue, name, options) => disque.add(queue, JSON.stringify(name), { keep: 60_000, ...options });
    const ids = [
      await raw('once', 'raw'),
      await raw('once', 'own 3', { maxDeliveries: 3 }),
      (await disque.task('once').enqueue('remote')).id,
      (await once.enqueue('own 5', { maxAttempts: 5 })).id,
      await raw('plain', 'default'),
      await raw('policy', 'policy'),
    ];
    assert.deepEqual(
      (await disque.wait(ids)).map(({ reason }) => reason),
      Array(6).fill('dead'),
    );
    assert.deepEqual(Object.fromEntries(runs), { raw: 1, 'own 3': 3, remote: 1, 'own 5': 5, default: 14, policy: 7 });
  });

  test("a task's backoff and lease hold for other producers", async (t) => {
    const { address, disque } = await single(t);
    const worker = new Worker(address);
    worker.task('backoff', fail, { backoff: '1h..2h' });
    worker.task('lease', () => latch(), { lease: 20_000 });
    serve(t, worker);
    const [failing, running] = [await disque.add('backoff', '1'), await disque.add('lease', '1')];
    await eventually(
      async () => (await disque.show(failing))['next-requeue-within'] > 3_000_000,
      'it waits for an hour',
    );
    await eventually(async () => (await disque.show(running))['next-requeue-within'] <= 20_000, 'its lease is short');
  });

  test("a job of another producer does not run again when the lease of the task's last attempt has expired", async (t) => {
    const { address, disque } = await single(t);
    const worker = new Worker(address);
    const task = worker.task('once', () => 'ran', { maxAttempts: 1 });
    const running = worker.run();
    await (await task.enqueue()).result();
    await Promise.all([worker.stop(), running]);
    const spent = await disque.add('once', '"spent"', { retry: 600_000, keep: 60_000 });
    assert.equal((await disque.fetch('once', { lease: 100 })).length, 1);
    serve(t, worker);
    await assert.rejects(disque.task('once').handle(spent).result(), /ProcessDied: the lease/);
  });
});
