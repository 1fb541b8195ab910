// Incidents on three real nodes. None may lose an invoice, or dead-letter one that is not at fault.

import assert from 'node:assert/strict';
import { describe, test } from 'node:test';

import { deploy, eventually } from './deployment.js';

/** With 100 lines, these have a time limit that no slow machine reaches. */
const invoices = (name: string, count: number, fields = {}) =>
  Array.from({ length: count }, (_, n) => ({
    customer: `${name}-${n}`,
    dueAt: '2027-03-01T00:00:00Z',
    lines: Array(100).fill(1),
    ...fields,
  }));

describe('drills', { concurrency: true }, () => {
  test('hung tasks', async (t) => {
    const app = await deploy(t);
    const short = { lines: [1] };
    const summary = await app.startRun([
      ...invoices('fine', 10),
      ...invoices('hangs', 8, short),
      ...invoices('loops', 1, short),
      ...invoices('later', 30),
    ]);
    app.startWorker('faulty-release.js', '--processes', '2');
    const { written, errors } = await summary();
    assert.deepEqual([written, app.invoices().length], [40, 40]);
    assert.deepEqual(
      errors.map((error) => /time limit/.test(error) || error),
      Array(9).fill(true),
    );
    assert.deepEqual(await app.deadCustomers(), [...invoices('hangs', 8).map(({ customer }) => customer), 'loops-0']);
  });

  test('a task that kills its process', async (t) => {
    const app = await deploy(t);
    const summary = await app.startRun([...invoices('fine', 7), ...invoices('crashes', 1), ...invoices('later', 30)]);
    app.startWorker('faulty-release.js');
    assert.deepEqual(await summary(), {
      written: 37,
      cents: 3700,
      errors: ['ProcessDied: the process ended with SIGKILL'],
    });
    assert.deepEqual([app.invoices().length, await app.deadCustomers()], [37, ['crashes-0']]);
  });

  test('a process that is killed twice', async (t) => {
    const app = await deploy(t);
    const summary = await app.startRun(invoices('waits', 20));
    app.startWorker('faulty-release.js');
    for (const begun of [8, 16]) {
      await eventually('all slots are in use', () => app.waiting().length >= begun);
      process.kill(app.waiting().at(-1)!, 'SIGKILL');
    }
    app.proceed();
    assert.deepEqual(await summary(), { written: 20, cents: 2000, errors: [] });
    assert.deepEqual([app.invoices().length, await app.deadCustomers()], [20, []]);
  });

  test('a rolling deploy', async (t) => {
    const app = await deploy(t);
    const old = app.startWorker('previous-release.js');
    const unfinished = await app.disque.task('write-invoice').enqueueMany(invoices('old', 5), { maxAttempts: 1 });
    await eventually('the old worker has begun', () => app.waiting().length === 5);
    const summary = await app.startRun(invoices('new', 20, { currency: 'CHF' }));
    await eventually('it has seen every new job', () => old.output.match(/left for a newer worker/g)?.length === 20);
    app.startWorker('../src/tasks.js', '--processes', '2', '--max-tasks', '15');
    old.child.kill('SIGTERM');
    assert.equal(await old.status, 0);
    assert.deepEqual(await summary(), { written: 20, cents: 2000, errors: [] });
    assert.deepEqual(await Promise.all(unfinished.map((handle) => handle.result())), Array(5).fill(100));
    assert.deepEqual(
      [app.invoices().filter((text) => text.includes('CHF')).length, await app.deadCustomers()],
      [20, []],
    );
    assert.deepEqual(
      (await app.disque.schedules()).map(({ name }) => name),
      ['disque-task:purge'],
    );
  });
});
