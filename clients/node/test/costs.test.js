// The costs of jobs, and limits that several tasks share.

import assert from 'node:assert/strict';
import { describe, test } from 'node:test';

import { Then, Worker } from '../src/index.js';
import { sizeFor } from '../src/tasks/chunks.js';
import { capture } from '../src/testing.js';
import { cluster, eventually } from './servers.js';
import { client, single } from './setup.js';
import { serve } from './workers.js';

const BY_TOKENS = { cost: ({ tokens }) => tokens };
const pieces = (...counts) => counts.map((tokens) => ({ tokens }));
const results = (handles) => Promise.all(handles.map((handle) => handle.result()));
const costsOf = (disque, jobs) => Promise.all(jobs.map(async (job) => (await disque.show(job.id ?? job)).cost));

test('a bad cost is refused before anything is sent', async () => {
  const worker = new Worker('127.0.0.1:1');
  const { disque } = worker;
  const task = disque.task('embed', BY_TOKENS);
  for (const cost of [-1, 1.5, 2 ** 32, NaN, Infinity, '3', 3n, true]) {
    const message = /the option 'cost' must be a whole number from 0 to 4294967295, not /;
    assert.throws(() => disque.task('embed', { cost }), message);
    assert.throws(() => new Then('q', 'x', { cost }), message);
    await assert.rejects(task.enqueue({ tokens: 1 }, { cost }), message);
    await assert.rejects(disque.add('q', 'x', { cost }), message);
    await assert.rejects(disque.addMany('q', ['x'], { costs: [cost] }), message);
    await assert.rejects(task.enqueueMany(pieces(1, cost)), TypeError);
  }
  await assert.rejects(task.enqueue({}), /the result of the cost function of embed must be .*, not undefined$/);
  await assert.rejects(disque.task('embed', { cost: async () => 1 }).enqueue(), /of the type Promise$/);
  await assert.rejects(disque.add('q', 'x', BY_TOKENS), /the option 'cost' must be .* of the type Function$/);
  await assert.rejects(disque.addMany('q', ['x', 'y'], { costs: [1] }), /one cost for each job, not 1 for 2/);
  await assert.rejects(disque.addMany('q', ['x'], { costs: 1 }), /costs must be a list/);
  await assert.rejects(disque.addMany('q', ['x'], { cost: 1, costs: [1] }), /either cost or costs/);
  assert.throws(() => worker.task('a', () => {}, { chunkCost: 5 }), /chunkCost needs the option chunk/);
  for (const chunkCost of [0, 1.5, '5', 2 ** 32])
    assert.throws(() => worker.task('a', () => {}, { chunk: 2, chunkCost }), /chunkCost must be a whole number/);
});

test('a capture records the cost of each job, and caps its chunks', async (t) => {
  const [worker, calls] = [new Worker(), []];
  const run = (items) => void calls.push(items.map(({ tokens }) => tokens));
  const embed = worker.task('embed', run, { ...BY_TOKENS, chunk: 3, chunkCost: 10 });
  const jobs = capture({ worker });
  t.after(() => jobs.restore());
  await embed.enqueueMany(pieces(4, 6, 1, 50));
  await embed.enqueueMany(pieces(1, 2), { keys: ['a', 'b'] });
  await embed.enqueue({ tokens: 99 }, { cost: 0 });
  await embed.enqueue({ tokens: 3 });
  assert.deepEqual(
    jobs.enqueued.map(({ options }) => options.cost),
    [4, 6, 1, 50, 1, 2, 0, 3],
  );
  await jobs.run();
  assert.deepEqual(calls, [[4, 6], [1], [50], [1, 2, 99], [3]]);
});

describe('costs', { concurrency: true, timeout: 60_000 }, () => {
  test('every way to add a job sends its cost', async (t) => {
    const { disque } = await single(t);
    const task = disque.task('embed', { ...BY_TOKENS, partitioned: true });
    const members = await task.enqueueMany(pieces(2, 0, 2 ** 32 - 1), { attributes: { cost: 'high' } });
    const jobs = [
      ...members,
      ...(await task.enqueueMany(pieces(3, 4), { keys: ['a', 'b'], partition: 'acme' })),
      ...(await task.enqueueMany(pieces(1, 1), { cost: 5 })),
      ...(await task.enqueueMany(pieces(6, 7), { after: members })),
      await task.enqueue({ tokens: 8 }),
      await task.enqueue({ tokens: 1 }, { cost: 9 }),
      await task.enqueue({ tokens: 10 }, { key: 'k', rerun: true }),
      await task.enqueue({ tokens: 11 }, { prepared: 60_000 }),
      await disque.task('fixed', { cost: 12 }).enqueue(),
      await disque.add('q', 'x', { cost: 13 }),
      ...(await disque.addMany('q', ['x', 'y'], { costs: new Set([14, 15]) })),
      await disque.chain(await disque.add('q', 'x'), task.successor({ tokens: 16 })),
      await disque.chain(await disque.add('q', 'x'), new Then('q', 'x', { cost: 17 })),
      await task.enqueue({ tokens: 18 }, { cost: null }),
    ];
    const expected = [2, 0, 2 ** 32 - 1, 3, 4, 5, 5, 6, 7, 8, 9, 10, 11, 12, 13, 14, 15, 16, 17, undefined];
    assert.deepEqual(await costsOf(disque, jobs), expected);
    assert.deepEqual(await task.enqueueMany([]), []);
  });

  test('the jobs of a schedule have the cost of its data', async (t) => {
    const { address, disque } = await single(t);
    const worker = new Worker(address);
    const task = worker.task('embed', async (_, { id }) => (await disque.show(id)).cost, BY_TOKENS);
    serve(t, worker.schedule(task, { cron: '0 9 29 2 *', data: { tokens: 7 } }));
    await eventually(() => disque.schedule('disque-task:embed'), 'the schedule is set');
    assert.equal(await task.handle(await disque.runSchedule('disque-task:embed')).result(), 7);
  });

  test('chunkCost caps each call, and a job that costs more runs alone', async (t) => {
    const { address } = await single(t);
    const [worker, calls] = [new Worker(address, { concurrency: 1 }), []];
    const run = (items) => void calls.push(items.map(({ tokens }) => tokens));
    const embed = worker.task('embed', run, { ...BY_TOKENS, chunk: 3, chunkCost: 10, chunkWait: 2000 });
    const handles = await embed.enqueueMany(pieces(4, 6, 1, 50, 1, 2, 0, 3));
    serve(t, worker);
    await eventually(() => calls.length === 4, 'the full chunks have run');
    // These come in other fetches than the job that waits.
    for (const piece of pieces(1, 7)) handles.push(await embed.enqueue(piece));
    await worker.disque.wait(handles.map(({ id }) => id));
    assert.deepEqual(calls.toSorted(), [[1], [1, 2, 0], [3, 1], [4, 6], [50], [7]].toSorted());
  });

  test('two chunk tasks share a limit, which counts their calls', async (t) => {
    const [{ address }] = await cluster(t, 3);
    const [disque, worker, calls] = [client(t, address), new Worker(address), []];
    await disque.setPolicy('llm', { rate: '10/s', costRate: '100000/s', inFlight: 1 });
    const running = { now: 0, most: 0 };
    const run = async (items, [{ queue }]) => {
      calls.push(`${queue} ${items.length}`);
      running.most = Math.max(running.most, ++running.now);
      await disque.command('PING');
      running.now--;
      return items;
    };
    worker.task('plain', () => {});
    const handles = [];
    for (const [name, options] of Object.entries({ embed: { chunk: 50 }, summarize: { chunk: 200, chunkCost: 250 } })) {
      worker.task(name, run, { ...options, partitioned: true });
      await disque.setPolicy(name, { limit: 'llm' });
      const task = disque.task(name, { ...BY_TOKENS, partitioned: true });
      for (const partition of ['acme', 'gold'])
        handles.push(...(await task.enqueueMany(Array(200).fill({ tokens: 10 }), { partition })));
    }
    const errors = serve(t, worker);
    // If the rate counted jobs, these would take 80 seconds.
    await results(handles);
    const counts = Object.entries(Object.groupBy(calls, String)).map(([call, { length }]) => [call, length]);
    assert.deepEqual(Object.fromEntries(counts), {
      'embed/acme 50': 4,
      'embed/gold 50': 4,
      'summarize/acme 25': 8,
      'summarize/gold 25': 8,
    });
    assert.deepEqual([running.most, errors], [1, []]);
  });

  test('chunks shrink as those do that the server counts as calls', async (t) => {
    const [disque, sizes] = [client(t, (await single(t)).address), []];
    await disque.setPolicy('llm', { rate: '100000/s' });
    await disque.setPolicy('q', { limit: 'llm' });
    await disque.addMany('q', Array(50).fill('x'));
    for (let failures = 0; failures < 4; failures++) {
      const ids = (await disque.command('GETJOB', 'QUEUE', 'q', 'CHUNK', 50)).map((row) => String(row[1]));
      await disque.command('NACK', ...ids, 'DELAY', 0, 'NOCOUNT');
      const jobs = [];
      while (jobs.length < 50) jobs.push(...(await disque.fetch('q', { count: 50 })));
      sizes.push(`${ids.length} ${sizeFor({ size: 50 }, jobs[0])}`);
      await Promise.all(jobs.map((job) => job.nack({ delay: 0 })));
    }
    assert.deepEqual(sizes, ['50 50', '12 12', '3 3', '1 1']);
  });

  test('a policy takes the fields of limits, and LIMIT takes and charges', async (t) => {
    const { disque } = await single(t);
    await disque.setPolicy('llm', { costRate: '1000/s', burst: 1500 });
    await disque.setPolicy('embed', { limit: 'llm' });
    const [{ costRate, burst }, { limit }] = [await disque.policy('llm'), await disque.policy('embed/acme')];
    assert.deepEqual([costRate, burst, limit], ['1000/s', '1500ms', 'llm']);
    assert.equal(typeof (await disque.command('LIMIT', 'TAKE', 'llm', 'COST', 5, 'WITHIN', '10s')), 'number');
    assert.equal(await disque.command('LIMIT', 'CHARGE', 'llm', 3_600_000), 'OK');
    await assert.rejects(disque.command('LIMIT', 'TAKE', 'llm'), { name: 'Refused', code: 'LIMITED' });
  });
});
