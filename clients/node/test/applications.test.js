// Workers and clients inside applications: load balancers, signals, outages, mistakes, tasks, chains and tracing.

import assert from 'node:assert/strict';
import { spawn } from 'node:child_process';
import { once } from 'node:events';
import { connect, createServer } from 'node:net';
import { pipeline } from 'node:stream';
import { describe, test } from 'node:test';

import * as library from '../src/index.js';
import { cluster, eventually } from './servers.js';
import { client, infoNumber, latch, single, work } from './setup.js';

const { GiveUp, JobFailed, NoResult, Snooze, Then, TimedOut, TryAgain, Worker } = library;

/** Gives each connection to the next node. */
async function balancer(t, nodes) {
  let turn = 0;
  const server = createServer((socket) =>
    pipeline(socket, connect(nodes[turn++ % nodes.length].port, '127.0.0.1'), socket, () => {}),
  );
  await once(server.listen(0, '127.0.0.1'), 'listening');
  t.after(() => server.close());
  return `127.0.0.1:${server.address().port}`;
}

function run(t, worker) {
  t.after(() => worker.stop());
  return worker.on('error', () => {}).run();
}

describe('applications', { concurrency: 4, timeout: 120_000 }, () => {
  test('dead letters of all nodes are listed through a load balancer', async (t) => {
    // The nodes listen on 127.0.0.1 only, so nothing answers at the name that they give to clients.
    const nodes = await cluster(t, 3, '--cluster-announce-hostname', '127.0.0.2');
    for (const [index, node] of nodes.entries()) {
      const disque = client(t, node.address);
      // Only its own node has a dead letter with one replica.
      await disque.setPolicy('one*', { replicate: 1 });
      for (const queue of ['one', 'all']) await disque.nack(await disque.add(queue, String(index)), { dead: true });
      await eventually(
        async () => (await disque.command('QLEN', 'one.dead')) && disque.command('QLEN', 'all.dead'),
        'they are dead',
      );
    }
    // A dead letter is queued before its replicas are made.
    const first = client(t, nodes[0].address);
    await eventually(
      async () => (await first.command('JSCAN', 'BUSYLOOP', 'QUEUE', 'all.dead'))[1].length === 3,
      'the first node has all',
    );
    for (const [queue, reachable] of [
      ['one', nodes],
      ['all', nodes.slice(0, 1)],
    ]) {
      const letters = await client(t, await balancer(t, reachable)).deadLetters(queue);
      assert.deepEqual(letters.map(({ body }) => String(body)).sort(), ['0', '1', '2']);
    }
  });

  test('a client behind a load balancer moves away from a leaving node', async (t) => {
    const nodes = await cluster(t, 3, '--cluster-announce-hostname', '127.0.0.2');
    const direct = nodes.map((node) => client(t, node.address));
    // The nodes that get the client's connections, of which the first is for HELLO and the second for GETJOB.
    for (const turns of [
      [1, 0, 2],
      [0, 0, 0, 0, 1],
      [1, 0, 0, 0, 0, 0, 2],
    ]) {
      const disque = client(
        t,
        await balancer(
          t,
          turns.map((index) => nodes[index]),
        ),
      );
      await disque.fetch('q', { timeout: 1 });
      await direct[0].command('CLUSTER', 'LEAVING', 'yes');
      const id = await direct[1].add('q', 'x', { replicate: 2 });
      const [job] = await disque.fetch('q', { timeout: 20_000 });
      assert.deepEqual([job.id, await disque.fetch('q', { timeout: 1 })], [id, []]);
      await job.ack();
      await direct[0].command('CLUSTER', 'LEAVING', 'no');
    }
  });

  test('after SIGTERM, only a program that goes on serving without a listener is ended', async (t) => {
    const { address, disque } = await single(t);
    const programs = {
      serving: ['', '', [null, 'SIGTERM']],
      closing: ['', 'server.close(); await sleep(3200);', [0, null]],
      listening: ["process.once('SIGTERM', () => {});", 'await sleep(3200); server.close();', [0, null]],
    };
    const check = async ([queue, [before, after, expected]]) => {
      const code = `
        import { createServer } from 'node:http';
        import { setTimeout as sleep } from 'node:timers/promises';
        import { Worker } from '${new URL('../src/index.js', import.meta.url)}';
        const server = createServer().listen(0, '127.0.0.1');
        ${before}
        await new Worker('${address}').handle('${queue}', () => (process.kill(process.pid), 'done')).run();
        ${after}`;
      const exit = once(
        spawn(process.execPath, ['--input-type=module', '--eval', code], { signal: t.signal, killSignal: 'SIGKILL' }),
        'exit',
      );
      assert.equal(String(await disque.call(queue, 'x', { timeout: 120_000 })), 'done');
      assert.deepEqual(await exit, expected);
    };
    await Promise.all(Object.entries(programs).map(check));
  });

  test('a failure is recorded after an outage', async (t) => {
    const { server, address, disque } = await single(t, '--appendonly', 'yes');
    const [started, release] = [latch(), latch()];
    const id = await disque.add('q', 'x', { retry: 600_000, keep: 60_000, sync: true });
    const handler = () => (started.resolve(), release.then(() => Promise.reject(new GiveUp('no'))));
    const { errors } = work(t, address, { q: handler }, { rounds: 1 });
    await started;
    await server.kill();
    release.resolve();
    await eventually(() => errors.length > 5, 'it has tried');
    await server.start();
    assert.equal((await disque.wait(id, { timeout: 20_000 }))[0].reason, 'dead');
  });

  test('a value that would be sent as something else is refused, and so is an unknown or mistyped option', async (t) => {
    const { disque } = await single(t);
    for (const body of [Promise.resolve(1), new Map([[1, 2]]), new Set([1])]) {
      await assert.rejects(disque.add('q', body), TypeError);
      await assert.rejects(disque.addMany('q', [body]), TypeError);
    }
    for (const queue of [undefined, {}, Promise.resolve('q')]) await assert.rejects(disque.add(queue, 'x'), TypeError);
    assert.equal(await infoNumber(disque, 'registered_jobs'), 0);
    await assert.rejects(disque.add('q', 'x', { attempts: 3 }), /'attempts'; use 'maxDeliveries'/);
    assert.throws(() => new Worker('unused', { threads: 3 }), /'threads'; use 'concurrency'/);
    assert.throws(() => new Worker('unused', { queue_prefix: 'staging:' }), /use 'queuePrefix'/);
    assert.throws(() => new Worker('unused', { grace: '30s' }), /'grace' must be a number/);
    assert.throws(() => disque.task('q', { attempts: 3 }), /use 'maxAttempts'/);
    for (const options of [5000, { replace: 'false' }, { delay: new Date() }, { key: {} }, { attributes: 'ab' }]) {
      await assert.rejects(disque.add('q', 'x', options), /must be/);
      await assert.rejects(disque.task('q').enqueue('x', options), /must be/);
    }
    assert.equal(await infoNumber(disque, 'registered_jobs'), 0);
    const key = { toString: () => 'ObjectId' };
    const id = await disque.add('q', 'x', { key, group: 7, backoff: [1, 2], ttl: null, other: undefined });
    await disque.nack(id, { count: false });
    assert.equal((await disque.show(id)).key, 'ObjectId');
  });

  test('returned data is a JSON result', async (t) => {
    const { address, disque } = await single(t);
    const returned = [{ a: [1] }, 0, false, new (class Response {})()];
    const { errors } = work(t, address, { q: (job) => returned[job.text], own: (job) => job.ack() });
    const results = await Promise.all(returned.map((_, index) => disque.call('q', String(index), { json: true })));
    assert.deepEqual(
      [results, await disque.call('own', 'x'), errors],
      [[{ a: [1] }, 0, false, undefined], undefined, []],
    );
  });

  test('an odd delay does not park the job', async (t) => {
    const { address, disque } = await single(t);
    work(t, address, {
      q: (job) => (job.attempt > 1 ? 'done' : Promise.reject(new TryAgain('', { delay: Number(job.text) }))),
    });
    for (const delay of ['-1', 'NaN']) assert.equal(String(await disque.call('q', delay, { timeout: 20_000 })), 'done');
  });

  test('a snooze and a deploy use up no attempt', async (t) => {
    const { address, disque } = await single(t);
    const id = await disque.add('q', 'x', { maxDeliveries: 1, backoff: 600_000 });
    const worker = new Worker(address, { grace: 0 }).handle('q', async (job) => {
      if (job.additionalDeliveries < 2) throw new Snooze('busy', { delay: [10, -1][job.additionalDeliveries] });
      worker.stop();
      await once(job.signal, 'abort');
      job.signal.throwIfAborted();
    });
    await run(t, worker);
    const [job] = await disque.fetch(['q', 'q.dead']);
    assert.deepEqual([job.id, job.nacks, await job.nack({ count: false }), await disque.length('q')], [id, 0, 1, 1]);
  });

  test('a worker runs again after a stop', async (t) => {
    const { address, disque } = await single(t);
    const worker = new Worker(address).handle('q', () => 'done');
    for (let round = 0; round < 2; round++) {
      const running = run(t, worker);
      assert.equal(String(await disque.call('q', 'x', { timeout: 20_000 })), 'done');
      worker.stop();
      await running;
    }
  });

  test('a failure has the stack trace, and the worker has a name', async (t) => {
    const { address, disque } = await single(t);
    let shown;
    async function divide(job) {
      shown = String(await disque.command('SHOW', job.id, 'WORKER'));
      throw new RangeError('no');
    }
    work(t, address, { q: divide });
    await assert.rejects(disque.call('q', 'x', { maxDeliveries: 1 }), JobFailed);
    assert.match((await disque.deadLetters('q'))[0].lastError, /^RangeError: no\n +at divide /);
    assert.match(shown, new RegExp(`worker-name,[^,]+:${process.pid},`));
  });

  test('tasks have JSON data and results, and end as dead letters', async (t) => {
    const { address, disque } = await single(t);
    const worker = new Worker(address);
    const echo = worker.task('echo', (data) => data);
    const opaque = worker.task('opaque', () => new Map());
    const failing = worker.task('failing', () => Promise.reject(new Error('no')), { backoff: 1 });
    const unretried = worker.task('once', () => Promise.reject(new Error('no')), { lease: 0 });
    void run(t, worker);
    await assert.rejects((await unretried.enqueue()).result({ timeout: 20_000 }), JobFailed);
    for (const data of ['text', { a: [1] }, 0, null]) assert.deepEqual(await (await echo.enqueue(data)).result(), data);
    assert.equal(await (await disque.task('echo').enqueue()).result(), null);
    await assert.rejects((await opaque.enqueue()).result(), NoResult);
    await assert.rejects((await failing.enqueue()).result(), JobFailed);
    await assert.rejects(disque.call('echo', 'not JSON'), JobFailed);
    const deliveries = async (queue) => (await disque.deadLetters(queue))[0].deliveries;
    assert.deepEqual([await deliveries('failing'), await deliveries('echo')], [14, 1]);
    const later = await echo.enqueue(1, { delay: 600_000 });
    await assert.rejects(later.result({ timeout: 1 }), TimedOut);
    await echo.handle(later.id).cancel();
    await assert.rejects(later.result(), { reason: 'cancelled' });
    await assert.rejects(echo.enqueue(1, { attempts: 3 }), /use 'maxAttempts'/);
    await assert.rejects(echo.enqueue({ user: Promise.resolve() }), /await/);
  });

  test('a task without retries ends when it is interrupted', async (t) => {
    const { address, disque } = await single(t);
    const worker = new Worker(address, { grace: 0 });
    let started = 0;
    const hang = () => (started++, latch());
    const limited = await worker.task('time limit', hang, { lease: 0, timeLimit: 50 }).enqueue();
    const stopped = await worker.task('stopped', hang, { lease: 0 }).enqueue();
    await worker.task('retried', hang).enqueue();
    const overdue = once(worker, 'error');
    const running = run(t, worker);
    await Promise.all([overdue, eventually(() => started === 3, 'all run')]);
    worker.stop();
    await running;
    assert.deepEqual(
      (await disque.wait([limited.id, stopped.id], { timeout: 1 })).map(({ reason }) => reason),
      ['dead', 'dead'],
    );
    assert.match((await disque.deadLetters('time limit'))[0].lastError, /time limit/);
    assert.equal(await disque.length('retried'), 1);
  });

  test('an acknowledgement that is lost at shutdown is reported before run() ends', async (t) => {
    const { server, address, disque } = await single(t);
    const frozen = latch();
    const q = () => void frozen.resolve(server.process.kill('SIGSTOP'));
    const id = await disque.add('q', 'x');
    const { worker, stop } = work(t, address, { q }, { concurrency: 1, replyTimeout: 300, rounds: 50 });
    const reported = [];
    worker.on('error', (error, job) => reported.push([job?.id, /delivered again/.test(error.message)]));
    await frozen;
    await stop();
    assert.deepEqual(reported.at(-1), [id, true]);
  });

  test('a task that is sent to a topic succeeds without a result', async (t) => {
    const { disque } = await single(t);
    await disque.bind('topic', 'q');
    assert.deepEqual([await (await disque.task('topic').enqueue(1)).result(), await disque.length('q')], [null, 1]);
  });

  test('a busy task starves no other', async (t) => {
    const { address } = await single(t);
    const worker = new Worker(address, { concurrency: 1 });
    const order = [];
    const [busy, rare] = ['busy', 'rare'].map((name) => worker.task(name, () => order.push(name)));
    for (const task of [busy, busy, busy, busy, rare]) await task.enqueue();
    void run(t, worker);
    await eventually(() => order.length === 5, 'all are done');
    assert.ok(order.indexOf('rare') < 2, String(order));
  });

  test('a chain is not broken by a refused successor', async (t) => {
    const { address, disque } = await single(t);
    const worker = new Worker(address).handle('raw', () => new Then('next', 'body', { result: { paid: true } }));
    const shipped = latch();
    const ship = worker.task('ship', (order) => shipped.resolve(order));
    const pay = worker.task('pay', (order) => ship.successor(order), { backoff: 10, maxDeliveries: 0 });
    await disque.setPolicy('ship', { pause: 'in' });
    void run(t, worker);
    const handle = await pay.enqueue(17);
    await eventually(async () => (await disque.show(handle.id)).nacks, 'the successor is refused');
    await disque.setPolicy('ship', { pause: 'none' });
    assert.deepEqual([await handle.result(), await shipped], [null, 17]);
    assert.deepEqual(await disque.call('raw', 'x', { json: true }), { paid: true });
    const [job] = await disque.fetch('next');
    const chain = () => disque.chain(job.id, new Then('last', 'x'));
    assert.deepEqual([await chain(), await disque.length('last')], [await chain(), 1]);
  });
});

test('spans link producer, worker and successor', async (t) => {
  const { SpanKind } = await import('@opentelemetry/api');
  const { InMemorySpanExporter, NodeTracerProvider, SimpleSpanProcessor } =
    await import('@opentelemetry/sdk-trace-node');
  const { disable, enable } = await import('../src/opentelemetry.js');
  const exporter = new InMemorySpanExporter();
  new NodeTracerProvider({ spanProcessors: [new SimpleSpanProcessor(exporter)] }).register();
  enable();
  t.after(disable);
  const { address, disque } = await single(t);
  const worker = new Worker(address);
  const last = worker.task('last', () => Promise.reject(new RangeError('no')), { maxDeliveries: 1 });
  const { id } = await worker.task('first', () => last.successor()).enqueue();
  void run(t, worker);
  await eventually(() => exporter.getFinishedSpans().length === 4, 'all spans have ended');
  const named = (name) => exporter.getFinishedSpans().find((span) => span.name === name);
  const spans = ['send first', 'process first', 'send last', 'process last'].map(named);
  const ids = spans.map((span) => span.spanContext().spanId);
  assert.deepEqual(
    spans.slice(1).map((span) => span.parentSpanContext.spanId),
    ids.slice(0, -1),
  );
  assert.deepEqual(
    [spans[0].kind, spans[1].kind, spans[1].links[0].context.spanId],
    [SpanKind.PRODUCER, SpanKind.CONSUMER, ids[0]],
  );
  assert.deepEqual(
    spans.slice(0, 2).map(({ attributes }) => attributes['messaging.message.id']),
    [id, id],
  );
  assert.equal(spans[3].attributes['error.type'], 'RangeError');
  const full = Object.fromEntries(Array.from({ length: 16 }, (_, n) => [n, 'x']));
  await disque.addMany('full', ['x'], { attributes: full });
  assert.deepEqual((await disque.fetch('full'))[0].attributes, full);
});
