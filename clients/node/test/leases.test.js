// Renewal, the job's signal, time limits and shutdown.

import assert from 'node:assert/strict';
import { spawn } from 'node:child_process';
import { once } from 'node:events';
import { connect, createServer } from 'node:net';
import { describe, test } from 'node:test';
import { setTimeout as sleep } from 'node:timers/promises';

import { Worker } from '../src/index.js';
import { cluster, eventually, renewals } from './servers.js';
import { aborted, allDone, client, latch, single, work } from './setup.js';

const OFTEN = { renewInterval: 20 };

/** Resolves after the server has received `count` more renewals. */
async function moreRenewals(disque, count) {
  const before = await renewals(disque);
  await eventually(async () => (await renewals(disque)) >= before + count, 'leases are renewed');
}

/** Resolves after a holder has extended the job's lease `count` times. Renewals may reach it through another node. */
async function extended(holder, id, count) {
  let left = Infinity;
  await eventually(async () => {
    const before = left;
    left = (await holder.show(id))['next-requeue-within'];
    return left > before && --count === 0;
  }, 'the lease is extended');
}

describe('leases', { concurrency: true, timeout: 60_000 }, () => {
  test('a job that starts after half of its TTL keeps its lease', async (t) => {
    const { address, disque } = await single(t);
    const id = await disque.add('q', 'x', { ttl: 16_000, retry: 600_000 });
    await eventually(async () => (await disque.show(id)).ttl < 8, 'half of the TTL is over');
    const [started, finish] = [latch(), latch()];
    const { errors, stop } = work(t, address, { q: (job) => (started.resolve(job), finish) }, OFTEN);
    const job = await started;
    await assert.rejects(job.working(), { code: 'TOOLATE' });
    await extended(disque, id, 3);
    assert.deepEqual(errors, []);
    finish.resolve();
    await stop();
  });

  test('the latest progress is shown', async (t) => {
    const { address, disque } = await single(t);
    const id = await disque.add('q', 'x');
    const [started, finish] = [latch(), latch()];
    // Only the first renewal comes by itself.
    const { errors, stop } = work(
      t,
      address,
      { q: (job) => (started.resolve(job), finish) },
      { renewInterval: 600_000 },
    );
    const job = await started;
    for (let step = 0; step <= 10_000; step++) job.progress(`${step} rows`);
    await eventually(async () => (await disque.show(id)).progress === '10000 rows', 'the last report is shown');
    job.progress('€'.repeat(400));
    await eventually(async () => (await disque.show(id)).progress === '€'.repeat(341), 'a long report is cut');
    assert.equal(await renewals(disque), 2);
    await job.working({ progress: 'direct' });
    assert.equal((await disque.show(id)).progress, 'direct');
    finish.resolve();
    await stop();
    assert.deepEqual(errors, []);
  });

  test('a job has its own attempts and backoff', async (t) => {
    const { address, disque } = await single(t);
    const id = await disque.add('q', 'x', { maxDeliveries: 3, backoff: [10, 20] });
    assert.equal((await disque.show(id)).backoff, '10ms..20ms');
    const { errors, stop } = work(t, address, { q: () => Promise.reject(new Error('always')) });
    await eventually(async () => (await disque.length('q.dead')) === 1, 'the job is dead');
    await stop();
    assert.equal(errors.length, 3);
  });

  test('after TOOLATE, renewals name the length of the lease and the token', async (t) => {
    const { server, disque } = await single(t);
    await disque.command('QCONF', 'SET', 'old', 'working-limit', '1ms');
    await disque.add('q', 'x', { retry: 600_000 });
    const tooOld = await disque.add('old', 'x');
    // The proxy redirects plain WORKING to a job for which the server refuses it.
    const plain = /\*4\r\n\$7\r\nWORKING\r\n\$40\r\n\S+\r\n\$5\r\nTOKEN\r\n\$\d+\r\n\d+/;
    let sent = '';
    const proxy = createServer((socket) => {
      const upstream = connect(server.port, '127.0.0.1').on('error', () => {});
      upstream.pipe(socket).on('error', () => {});
      socket.on('close', () => upstream.destroy());
      socket.on('data', (bytes) => {
        sent += bytes;
        upstream.write(String(bytes).replace(plain, () => `*2\r\n$7\r\nWORKING\r\n$40\r\n${tooOld}`));
      });
    });
    await once(proxy.listen(0, '127.0.0.1'), 'listening');
    t.after(() => proxy.close());
    const finish = latch();
    const { errors, stop } = work(t, `127.0.0.1:${proxy.address().port}`, { q: () => finish }, OFTEN);
    await eventually(
      () => sent.split('TOKEN\r\n$1\r\n1\r\n$3\r\nFOR\r\n$8\r\n600000ms').length > 3,
      'the lease is renewed three times',
    );
    finish.resolve();
    await stop();
    assert.deepEqual(errors, []);
  });

  test('a lease that cannot be renewed aborts the signal, and the worker does not run the job beside itself', async (t) => {
    const { address, disque } = await single(t);
    await disque.command('QCONF', 'SET', 'q', 'working-limit', '1ms');
    const id = await disque.add('q', 'x', { retry: 1000 });
    const reasons = [];
    let [running, mostAtOnce] = [0, 0];
    const { stop } = work(t, address, {
      q: async (job) => {
        mostAtOnce = Math.max(mostAtOnce, ++running);
        reasons.push(await aborted(job));
        await eventually(
          async () => (await disque.show(id))['additional-deliveries'] >= 2,
          'it was delivered twice more',
        );
        running--;
      },
    });
    await allDone(disque);
    await stop();
    // If the acknowledgement crosses a redelivery, its token is stale and the job runs once more.
    assert.deepEqual([reasons[0], mostAtOnce], ['lease-lost', 1]);
  });

  test('renewals resume when a running job with a lost lease is delivered to its worker again', async (t) => {
    const { address, disque } = await single(t);
    const id = await disque.add('q', 'x', { retry: 600_000 });
    await disque.add('other', 'x', { retry: 600_000 });
    const [started, occupied, free, finish] = [latch(), latch(), latch(), latch()];
    let runs = 0;
    const handlers = { q: (job) => (runs++, started.resolve(job), finish), other: () => (occupied.resolve(), free) };
    const { stop } = work(t, address, handlers, { ...OFTEN, concurrency: 2 });
    const [job] = await Promise.all([started, occupied]);
    // The worker has no free slot, so the second delivery goes to this client. A renewal may undo the ENQUEUE.
    let second;
    await eventually(async () => {
      await disque.command('ENQUEUE', id);
      [second] = await disque.fetch('q', { timeout: 0 });
      return second;
    }, 'the job is delivered elsewhere');
    assert.equal(await aborted(job), 'lease-lost');
    await second.nack({ delay: 0 });
    free.resolve();
    await eventually(() => job.token > second.token, 'the worker has the third delivery');
    await extended(disque, id, 3);
    finish.resolve();
    await allDone(disque);
    await stop();
    assert.equal(runs, 1);
  });

  test('a renewal with the previous token does not end the lease of a second delivery', async (t) => {
    const { server, disque } = await single(t);
    const id = await disque.add('q', 'x', { retry: 600_000 });
    const [started, renewing, redelivered, finish] = [latch(), latch(), latch(), latch()];
    // The proxy holds renewals back until the worker has the second delivery.
    const proxy = createServer((socket) => {
      const upstream = connect(server.port, '127.0.0.1').on('error', () => {});
      upstream.pipe(socket).on('error', () => {});
      socket.on('close', () => upstream.destroy());
      socket.on('data', async (bytes) => {
        if (bytes.includes('WORKING')) await (renewing.resolve(), redelivered);
        upstream.write(bytes);
      });
    });
    await once(proxy.listen(0, '127.0.0.1'), 'listening');
    t.after(() => proxy.close());
    const handlers = { q: (job) => (started.resolve(job), finish) };
    const { stop } = work(t, `127.0.0.1:${proxy.address().port}`, handlers, { ...OFTEN, concurrency: 2 });
    const [job] = await Promise.all([started, renewing]);
    await disque.command('ENQUEUE', id);
    await eventually(() => job.token === 2, 'the worker has the second delivery');
    redelivered.resolve();
    await extended(disque, id, 3);
    assert.equal(job.signal.aborted, false);
    finish.resolve();
    await stop();
  });

  for (const [name, options] of Object.entries({
    plain: {},
    grouped: { group: 'g' },
    'at-most-once': { retry: 0, replicate: 1 },
  })) {
    test(`CANCEL aborts the signal: ${name} job`, async (t) => {
      const { address, disque } = await single(t);
      const reason = latch();
      const handler = async (job) => {
        await disque.cancel(job.id);
        reason.resolve(await aborted(job));
        await sleep(60_000, undefined, { signal: job.signal });
      };
      const { errors, stop } = work(t, address, { q: handler });
      await disque.add('q', 'x', options);
      assert.equal(await reason, 'cancelled');
      await stop();
      assert.deepEqual(errors, []);
    });
  }

  test('a worker that lost the lease does not give back the job of another', async (t) => {
    const { address, disque } = await single(t);
    await disque.command('QCONF', 'SET', 'q', 'working-limit', '1ms');
    const id = await disque.add('q', 'x', { retry: 1000 });
    const [started, taken] = [latch(), latch()];
    const handler = async (job) => {
      started.resolve();
      await Promise.all([aborted(job), taken]);
      job.signal.throwIfAborted();
    };
    const { stop, errors } = work(t, address, { q: handler }, { concurrency: 1, grace: 30_000 });
    await started;
    await disque.fetch('q', { lease: 600_000, timeout: 20_000 });
    taken.resolve();
    await stop();
    // The refusal of a renewal can arrive after the lease has run out.
    assert.equal(errors.findLast((error) => error.code !== 'TOOLATE').reason, 'lease-lost');
    assert.equal((await disque.show(id)).nacks, 0);
  });

  test('renewals follow the job to a replica when its node dies', async (t) => {
    const nodes = await cluster(t, 3);
    const id = await client(t, nodes[0].address).add('q', 'x', { replicate: 2, retry: 600_000 });
    const others = nodes.slice(1).map((node) => client(t, node.address));
    const holders = await Promise.all(others.map((disque) => disque.show(id)));
    const replica = others[holders.findIndex(Boolean)];
    const [started, finish] = [latch(), latch()];
    const { stop } = work(t, nodes[0].address, { q: (job) => (started.resolve(job), finish) }, OFTEN);
    const job = await started;
    await nodes[0].kill();
    await extended(replica, id, 3);
    assert.equal(job.signal.aborted, false);
    finish.resolve();
    await stop();
    await eventually(async () => (await replica.show(id))?.state !== 'active', 'the job is acknowledged');
  });

  test('a job that ends during an outage is acknowledged afterwards', async (t) => {
    const { server, address, disque } = await single(t, '--appendonly', 'yes', '--appendfsync', 'always');
    await disque.add('q', 'x', { retry: 600_000 });
    let runs = 0;
    const { errors, stop } = work(
      t,
      address,
      { q: () => runs++ === 0 && server.kill() },
      { rounds: 1, concurrency: 1 },
    );
    await eventually(() => errors.length > 0, 'the acknowledgement fails');
    await server.start();
    await allDone(disque);
    await stop();
    assert.equal(runs, 1);
  });

  test('a hung job frees its slot, and fails when the worker stops', async (t) => {
    const { address, disque } = await single(t);
    await disque.command('QCONF', 'SET', 'q', 'max-deliveries', 1);
    await disque.add('q', 'hangs');
    await disque.add('q', 'fine');
    const jobs = [];
    const handler = (job) => (jobs.push(job), job.text === 'hangs' ? latch() : undefined);
    const timeLimit = (job) => (job.text === 'hangs' ? 50 : undefined);
    const { errors, stop } = work(t, address, { q: handler }, { concurrency: 1, timeLimit });
    await eventually(() => jobs.length === 2, 'the next job runs');
    await stop();
    assert.deepEqual(
      jobs.map((job) => job.signal.reason?.reason),
      ['time-limit', undefined],
    );
    assert.deepEqual(
      errors.map((error) => error.reason),
      ['time-limit'],
    );
    assert.match((await disque.deadLetters('q'))[0].lastError, /time limit/);
  });

  for (const chunking of [{}, { chunk: 2 }]) {
    test(`a hung ${chunking.chunk ? 'chunk' : 'task'} is retried only when its code or its worker stops`, async (t) => {
      const { address, disque } = await single(t);
      const [releases, errors] = [[], []];
      const worker = new Worker(address, { renewInterval: 100 }).on('error', (error) => errors.push(error));
      const hang = () => new Promise((resolve) => releases.push(resolve));
      const { id } = await worker.task('q', hang, { timeLimit: 10, backoff: 0, ...chunking }).enqueue();
      const running = worker.run();
      t.after(() => worker.stop());
      for (const attempt of [1, 2]) {
        await eventually(() => errors.length >= attempt, 'the job is hung');
        const before = await renewals(disque);
        await eventually(async () => releases.length > attempt || (await renewals(disque)) > before, 'it is renewed');
        assert.deepEqual([releases.length, (await disque.show(id)).nacks], [attempt, attempt - 1]);
        await (attempt === 1 ? releases[0]() : Promise.all([worker.stop(), running]));
      }
      assert.equal((await disque.show(id)).nacks, 2);
    });
  }

  test('a job that was given back is not renewed or acknowledged', async (t) => {
    const { address, disque } = await single(t);
    const ids = [await disque.add('shutdown', 'x'), await disque.add('nacked', 'x')];
    const [held, nacked, finish] = [latch(), latch(), latch()];
    const first = work(t, address, { shutdown: (job) => (held.resolve(job), finish) }, OFTEN);
    const job = await held;
    await first.stop();
    const handler = async (job) => {
      nacked.resolve(await job.nack());
      await finish;
    };
    const second = work(t, address, { nacked: handler }, { ...OFTEN, concurrency: 1 });
    await nacked;
    // Another job's renewals are the clock. With a free slot, a redelivery after a stall could end them with STALE.
    await disque.add('clock', 'x', { retry: 1000 });
    const clock = work(t, address, { clock: () => finish }, { concurrency: 1 });
    await moreRenewals(disque, 4);
    finish.resolve();
    await Promise.all([second.stop(), clock.stop()]);
    assert.equal(job.signal.reason?.reason, 'shutdown');
    for (const id of ids) assert.equal((await disque.show(id))?.state, 'queued');
  });

  test('a repeated SIGTERM does not skip the grace period', async (t) => {
    const { address, disque } = await single(t);
    const code = `
      import { Worker } from '${new URL('../src/index.js', import.meta.url)}';
      await new Worker('${address}').handle('q', async (job) => {
        for (let n = 0; n < 2; n++) {
          process.kill(process.pid, 'SIGTERM');
          await job.working();
          await job.working();
        }
        job.signal.throwIfAborted();
      }).run();`;
    await disque.add('q', 'x');
    const child = spawn(process.execPath, ['--input-type=module', '--eval', code], { stdio: 'inherit' });
    assert.deepEqual(await once(child, 'exit'), [0, null]);
    await allDone(disque);
  });

  test('an at-most-once job that arrives during shutdown is run', async (t) => {
    const { address, disque } = await single(t);
    let runs = 0;
    const { stop } = work(t, address, { q: () => void runs++ });
    await eventually(async () => (await disque.queue('q'))?.blocked > 0, 'the worker waits');
    const stopped = stop();
    await disque.add('q', 'x', { retry: 0, replicate: 1 });
    await stopped;
    assert.equal(runs + (await disque.length('q')), 1);
  });
});
