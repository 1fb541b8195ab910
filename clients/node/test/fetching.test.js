// How a worker with many queues fetches: how often it polls, and its fairness.

import assert from 'node:assert/strict';
import { describe, test } from 'node:test';

import { Connection } from '../src/connection.js';
import { Worker } from '../src/index.js';
import { cluster, eventually } from './servers.js';
import { client, infoNumber, single } from './setup.js';
import { serve } from './workers.js';

describe('fetching', { concurrency: 2, timeout: 120_000 }, () => {
  // Each poll costs bus messages for every empty queue. Their total also depends on time, so it is not asserted.
  for (const [handlers, mostPolls] of [
    [[], 0],
    [['urgent'], 3],
  ]) {
    test(`with 20 tasks and ${handlers.length} handlers, 40 sparse jobs cause at most ${mostPolls} polls`, async (t) => {
      const { address, disque } = await single(t);
      const worker = new Worker(address).handle(handlers, () => {});
      const fetch = t.mock.method(worker.disque, 'fetch');
      for (let n = 0; n < 20; n++) worker.task(`task-${n}`, () => {});
      serve(t, worker);
      for (let n = 0; n < 40; n++) {
        await eventually(async () => (await infoNumber(disque, 'blocked_clients')) === 1, 'the worker waits');
        await (await disque.task(`task-${n % 20}`).enqueue()).result();
      }
      const polls = fetch.mock.calls.filter((call) => call.arguments[1].timeout === 0).length;
      assert.ok(polls <= mostPolls, `${polls} polls`);
    });
  }

  for (const concurrency of [1, 10]) {
    test(`two busy tasks among 40 share ${concurrency} slots evenly`, async (t) => {
      const { address, disque } = await single(t);
      const worker = new Worker(address, { concurrency });
      const order = [];
      for (let n = 0; n < 40; n++) worker.task(`task-${n}`, () => void order.push(n));
      for (const n of [0, 1]) await disque.addMany(`task-${n}`, Array(200).fill('null'));
      serve(t, worker);
      await eventually(() => order.length >= 200, 'half are done');
      assert.equal(order.slice(0, 200).filter((n) => n === 0).length, 100);
    });
  }

  test("a busy task on the worker's node starves no task on another node", async (t) => {
    const nodes = await cluster(t, 3);
    const worker = new Worker(nodes[0].address, { concurrency: 2 });
    const busy = worker.task('busy', async () => void (await busy.enqueue()));
    worker.task('rare', () => 'done');
    for (let n = 0; n < 20; n++) await busy.enqueue();
    serve(t, worker);
    assert.equal(await (await client(t, nodes[1].address).task('rare').enqueue()).result(), 'done');
  });
});

test('an idle worker wakes for its heartbeats, and not for the ticks between them', async (t) => {
  const { address } = await single(t);
  const worker = new Worker(address).handle('q', () => {});
  const fetch = t.mock.method(worker.disque, 'fetch');
  serve(t, worker);
  await eventually(() => fetch.mock.callCount() > 1, 'it has connected');
  const [tick, ask] = ['tick', 'ask'].map((name) => t.mock.method(Connection.prototype, name));
  await eventually(() => fetch.mock.callCount() > 5, 'it has waited');
  const ticks = tick.mock.calls.filter((call) => call.this === ask.mock.calls[0].this).length;
  assert.ok(ticks <= 4 * fetch.mock.callCount(), `${ticks} ticks`);
  assert.ok(ask.mock.calls.some((call) => call.arguments[0][0] === 'HELLO'));
});
