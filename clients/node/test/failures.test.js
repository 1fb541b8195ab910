// Jobs that fail, and results and bodies of every kind.

import assert from 'node:assert/strict';
import { describe, test } from 'node:test';

import { GiveUp } from '../src/index.js';
import { eventually } from './servers.js';
import { allDone, single, work } from './setup.js';

function fail() {
  throw new Error('always');
}

describe('failures', { concurrency: true, timeout: 60_000 }, () => {
  test('an oversized result is reported, and the job is acknowledged', async (t) => {
    const { address, disque } = await single(t);
    const { errors, stop } = work(t, address, { q: (job) => 'é'.repeat(job.json()) });
    assert.equal((await disque.call('q', '32768')).length, 65_536);
    const id = await disque.add('q', '35000', { keep: 60_000 });
    assert.deepEqual(await disque.wait(id, { timeout: 10_000 }), [{ id, state: 'done', reason: 'acknowledged' }]);
    await stop();
    assert.deepEqual(
      errors.map((error) => error.name),
      ['ResultDiscarded'],
    );
    assert.match(errors[0].message, /70000 bytes/);
  });

  test('failing queues do not starve another, even without backoff', async (t) => {
    const { address, disque } = await single(t);
    await disque.command('QCONF', 'SET', 'bad*', 'backoff', 0);
    for (let n = 0; n < 200; n++) await disque.add(`bad${n % 2}`, 'x');
    for (let n = 0; n < 20; n++) await disque.add('good', 'x');
    let done = 0;
    const { stop } = work(t, address, { bad0: fail, bad1: fail, good: () => void done++ }, { concurrency: 1 });
    await eventually(() => done === 20, 'the good jobs are done');
    await stop();
  });

  test('queues are served in order', async (t) => {
    const { address, disque } = await single(t);
    for (const queue of ['second', 'first']) for (let n = 0; n < 30; n++) await disque.add(queue, 'x');
    const order = [];
    const note = (job) => void order.push(job.queue);
    const { stop } = work(t, address, { first: note, second: note });
    await allDone(disque);
    await stop();
    assert.equal(order.indexOf('second'), 30);
  });

  test('a slot survives whatever a handler or an error listener throws', async (t) => {
    const { address, disque } = await single(t);
    const thrown = [undefined, null, Symbol('s'), Object.create(null), AbortSignal.abort().reason];
    for (const n of thrown.keys()) await disque.add('q', String(n));
    const handler = (job) => {
      if (job.attempt === 1) throw thrown[job.json()];
    };
    const { worker, errors, stop } = work(t, address, { q: handler }, { concurrency: 1 });
    t.mock.method(console, 'error', () => {});
    worker.on('error', fail);
    await allDone(disque);
    await stop();
    assert.deepEqual(errors, thrown);
  });

  test('call rejects when its job does not succeed', async (t) => {
    const { address, disque } = await single(t);
    const hopeless = () => Promise.reject(new GiveUp('no'));
    const { stop } = work(t, address, { hopeless, cancelled: (job) => disque.cancel(job.id), silent: () => {} });
    await assert.rejects(disque.call('hopeless', 'x'), { name: 'JobFailed', reason: 'dead' });
    await assert.rejects(disque.call('cancelled', 'x'), { name: 'JobFailed', reason: 'cancelled' });
    await assert.rejects(disque.call('nobody', 'x', { ttl: 1000 }), { name: 'JobFailed', reason: 'expired' });
    assert.equal(await disque.call('silent', 'x'), undefined);
    await assert.rejects(disque.call('nobody', 'x', { timeout: 10 }), {
      name: 'TimedOut',
      message: /wait longer or cancel it/,
    });
    await stop();
  });

  test('bytes stay bytes in bodies and results', async (t) => {
    const { address, disque } = await single(t);
    const { stop } = work(t, address, { echo: (job) => new Uint8Array(job.body) });
    const { buffer } = Uint8Array.of(1, 255, 0, 2);
    for (const body of [new Uint8Array(buffer, 1, 2), new DataView(buffer, 1, 2), buffer.slice(1, 3)]) {
      assert.deepEqual(await disque.call('echo', body), Buffer.of(255, 0));
    }
    assert.deepEqual(await disque.command('ECHO', Uint8Array.of(255)), Buffer.of(255));
    await assert.rejects(disque.add('q', undefined), TypeError);
    await stop();
  });
});
