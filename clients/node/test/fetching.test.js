// How a worker with many queues fetches: its cost on the cluster bus, and its fairness.

import assert from 'node:assert/strict';
import { describe, test } from 'node:test';

import { Worker } from '../src/index.js';
import { cluster, eventually } from './servers.js';
import { client, infoNumber, single } from './setup.js';

function start(t, worker) {
  const running = worker.run();
  t.after(() => worker.stop());
  return running;
}

describe('fetching', { concurrency: 2, timeout: 120_000 }, () => {
  for (const handlers of [[], ['urgent']]) {
    test(`with 20 tasks and ${handlers.length} handlers, a sparse job costs at most 25 bus messages`, async (t) => {
      const nodes = await cluster(t, 3);
      const clients = nodes.map((node) => client(t, node.address));
      const sentBy = async (disque) => Number(/messages_sent:(\d+)/.exec(await disque.command('CLUSTER', 'INFO'))[1]);
      const sent = async () => (await Promise.all(clients.map(sentBy))).reduce((a, b) => a + b);
      const worker = new Worker(nodes[0].address).handle(handlers, () => {});
      for (let n = 0; n < 20; n++) worker.task(`task-${n}`, () => {});
      void start(t, worker);
      const runJobs = async (count) => {
        for (let n = 0; n < count; n++) {
          await eventually(async () => (await infoNumber(clients[0], 'blocked_clients')) === 1, 'the worker waits');
          await (await clients[1].task(`task-${n % 20}`).enqueue()).result();
        }
      };
      await runJobs(20);
      const before = await sent();
      await runJobs(60);
      const perJob = ((await sent()) - before) / 60;
      t.diagnostic(`${perJob} messages per job`);
      assert.ok(perJob <= 25, `${perJob} messages per job`);
    });
  }

  for (const concurrency of [1, 10]) {
    test(`two busy tasks among 40 share ${concurrency} slots evenly`, async (t) => {
      const { address, disque } = await single(t);
      const worker = new Worker(address, { concurrency });
      const order = [];
      for (let n = 0; n < 40; n++) worker.task(`task-${n}`, () => void order.push(n));
      for (const n of [0, 1]) await disque.addMany(`task-${n}`, Array(200).fill('null'));
      void start(t, worker);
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
    void start(t, worker);
    assert.equal(await (await client(t, nodes[1].address).task('rare').enqueue()).result(), 'done');
  });
});
