// Tasks that get many jobs at once, with each feature of tasks. tests/clients/chunks has those of the supervisor.

import assert from 'node:assert/strict';
import { describe, test } from 'node:test';
import { setTimeout as sleep } from 'node:timers/promises';

import { InMemorySpanExporter, NodeTracerProvider, SimpleSpanProcessor } from '@opentelemetry/sdk-trace-node';
import { z } from 'zod';

import { Disque, GiveUp, Snooze, TryAgain, Worker } from '../src/index.js';
import { disable, enable } from '../src/opentelemetry.js';
import { capture } from '../src/testing.js';
import { cluster, eventually, renewals } from './servers.js';
import { aborted, client, latch, single } from './setup.js';
import { serve } from './workers.js';

/** A `chunkWait` that no test outlasts. */
const NEVER = 600_000;
const range = (count) => [...Array(count).keys()];
const docs = (count) => range(count).map((id) => ({ id }));
const ids = (items) => items.map(({ id }) => id);
const results = (handles) => Promise.all(handles.map((handle) => handle.result()));
const fail = (error) => Promise.reject(error);
const fetches = async (disque) =>
  Number(/getjob:calls=(\d+)/.exec(await disque.command('INFO', 'commandstats'))?.[1] ?? 0);

// Each dead letter is logged.
console.error = () => {};

async function setUp(t, options) {
  const { address, disque } = await single(t);
  const worker = new Worker(address, options);
  t.after(() => worker.disque.close());
  const calls = [];
  return {
    address,
    disque,
    worker,
    calls,
    sizes: () => calls.map(({ length }) => length).sort((a, b) => b - a),
    /** A task that records the IDs of each call. */
    task: (options, outcomes = ids, queue = 'index') =>
      worker.task(queue, (items, jobs) => (calls.push(ids(items)), outcomes(items, jobs)), {
        chunk: 10,
        backoff: 0,
        ...options,
      }),
    async ends(handles) {
      await disque.wait(ids(handles), { timeout: 20_000 });
      return Promise.all(handles.map(async (handle) => (await handle.status()).state));
    },
    /** Resolves when the worker has the waiting jobs, and has asked for more a few times. */
    async gathered(queue = 'index') {
      await eventually(async () => (await disque.length(queue)) === 0, 'the worker has the jobs');
      const before = await fetches(disque);
      await eventually(async () => (await fetches(disque)) > before + 3, 'the chunk has waited');
    },
  };
}

test('bad options are refused', async () => {
  const worker = new Worker();
  for (const chunk of [0, 1001, 1.5, true, '10']) assert.throws(() => worker.task('a', ids, { chunk }), /1 to 1000/);
  for (const chunkWait of [-1, Infinity, NaN, '1'])
    assert.throws(() => worker.task('a', ids, { chunk: 2, chunkWait }), /chunkWait must be/);
  assert.throws(() => worker.task('a', ids, { chunkWait: 1 }), /needs the option chunk/);
  assert.throws(() => worker.task('a', ids, { chunk: 2, lease: 0 }), /lease of 0/);
  assert.throws(() => new Disque().task('a', { chunk: 2 }), /unknown option 'chunk'/);
  const index = worker.task('a', ids, { chunk: 1000, chunkWait: 0 });
  await assert.rejects(index.enqueue({}, { lease: 0 }), /lease of 0/);
  await assert.rejects(index.enqueue({}, { chunk: 5 }), /unknown option 'chunk'/);
  worker.task('b', ids, { chunk: null, chunkWait: null });
});

test('a capture runs the waiting jobs in chunks of one partition, with one job of each group', async (t) => {
  const [worker, calls] = [new Worker(), []];
  const index = worker.task('index', (items) => (calls.push(ids(items)), ids(items)), { chunk: 3, partitioned: true });
  const jobs = capture({ worker });
  t.after(() => jobs.restore());
  const handles = await index.enqueueMany(docs(4));
  handles.push(...(await index.enqueueMany([{ id: 4 }, { id: 5 }], { partition: 'a' })));
  handles.push(...(await index.enqueueMany([{ id: 6 }, { id: 7 }], { group: 'g' })));
  await jobs.run();
  assert.deepEqual(calls, [[0, 1, 2], [3, 6], [4, 5], [7]]);
  assert.deepEqual(await results(handles), range(8));
});

test('an eager capture records the error of each job, and rejects with the first', async (t) => {
  const [worker, finals] = [new Worker(), []];
  const onFinalFailure = ({ id }) => finals.push(id);
  const some = worker.task('some', () => [1, new RangeError('a'), new Error('b')], { chunk: 3, onFinalFailure });
  const all = worker.task('all', () => fail(new URIError()), { chunk: 3, onFinalFailure });
  const jobs = capture({ worker, eager: true });
  t.after(() => jobs.restore());
  await assert.rejects(some.enqueueMany(docs(3)), RangeError);
  await assert.rejects(all.enqueueMany(docs(2)), URIError);
  assert.deepEqual(finals, [1, 2, 0, 1]);
  assert.equal(await some.handle(jobs.enqueued[0].id).result(), 1);
});

test('the span of a call links to each job', async (t) => {
  const exporter = new InMemorySpanExporter();
  new NodeTracerProvider({ spanProcessors: [new SimpleSpanProcessor(exporter)] }).register();
  enable();
  t.after(disable);
  const { worker, task } = await setUp(t);
  const [index, handles] = [task({ chunk: 3, chunkWait: NEVER }), []];
  for (const doc of docs(3)) handles.push(await index.enqueue(doc));
  serve(t, worker);
  await results(handles);
  const [sends, call] = [exporter.getFinishedSpans().slice(0, 3), exporter.getFinishedSpans()[3]];
  assert.deepEqual([call.name, call.attributes['messaging.batch.message_count']], ['process index', 3]);
  assert.deepEqual(
    call.links.map(({ context, attributes }) => [context.spanId, attributes['messaging.message.id']]),
    sends.map((span, at) => [span.spanContext().spanId, handles[at].id]),
  );
});

describe('a worker', { concurrency: 4 }, () => {
  test('a backlog fills every chunk, and each job gets its result', async (t) => {
    const { worker, task, sizes } = await setUp(t);
    const handles = await task({ chunk: 100, chunkWait: NEVER }).enqueueMany(docs(500));
    serve(t, worker);
    assert.deepEqual(await results(handles), range(500));
    assert.deepEqual(sizes(), Array(5).fill(100));
  });

  test('a chunk fills with the jobs of all nodes', async (t) => {
    const nodes = await cluster(t, 3);
    const worker = new Worker(nodes[0].address);
    worker.task('index', (items) => items.map(() => items.length), { chunk: 30, chunkWait: NEVER });
    const added = await Promise.all(nodes.map(({ address }) => client(t, address).task('index').enqueueMany(docs(10))));
    serve(t, worker);
    assert.deepEqual(await results(added.flat()), Array(30).fill(30));
    await worker.stop();
  });

  test('a chunk starts when it is full or due', async (t) => {
    const { disque, worker, task, sizes } = await setUp(t);
    const [full, due, handles] = [task({ chunk: 5, chunkWait: NEVER }), task({ chunkWait: 0 }, ids, 'due'), []];
    serve(t, worker);
    for (const doc of docs(5)) {
      handles.push(await full.enqueue(doc));
      await eventually(async () => (await disque.length('index')) === 0, 'the worker has the job');
    }
    assert.deepEqual(await results([...handles, await due.enqueue({ id: 5 })]), range(6));
    assert.deepEqual(sizes(), [5, 1]);
  });

  test('a rate counts jobs, and chunks still fill', async (t) => {
    const { disque, worker, task, sizes } = await setUp(t);
    await disque.setPolicy('index', { rate: '100/s' });
    const handles = await task({ chunk: 20, chunkWait: NEVER }).enqueueMany(docs(40));
    serve(t, worker);
    await results(handles);
    assert.deepEqual(sizes(), [20, 20]);
  });

  test('in-flight counts jobs, and a low one is warned of', async (t) => {
    const { disque, worker, task, sizes } = await setUp(t);
    const warnings = [];
    process.on('warning', ({ message }) => message.includes('task low: its chunks of 10 never') && warnings.push(1));
    await disque.setPolicy('low', { inFlight: 3 });
    const handles = await task({}, ids, 'low').enqueueMany(docs(6));
    serve(t, worker);
    await results(handles);
    assert.deepEqual([sizes()[0], warnings.length], [3, 1]);
  });

  test('a task becomes chunked while its jobs wait, and nothing acknowledges all', async (t) => {
    const { address, worker, task, calls } = await setUp(t);
    const old = new Worker(address);
    t.after(() => old.disque.close());
    const handles = await old.task('index', () => {}).enqueueMany(docs(2));
    task({ chunk: 2, chunkWait: NEVER }, () => {});
    serve(t, worker);
    assert.deepEqual([await results(handles), calls], [[null, null], [[0, 1]]]);
  });

  test('each job has its own outcome', async (t) => {
    const { disque, worker, task, ends } = await setUp(t);
    const finals = [];
    const last = worker.task('last', () => void finals.push('successor'));
    const outcomes = (_, jobs) => {
      if (jobs[0].attempt > 1 || jobs[0].additionalDeliveries > 0) return jobs.map(({ failures }) => failures);
      const retries = [fail(new Error()), new Snooze('', { delay: 0 }), new TryAgain('', { delay: 0 })];
      return [sleep(1, 'done'), last.successor(), new GiveUp('no'), new RangeError(), ...retries];
    };
    const onFinalFailure = ({ id }) => finals.push(id);
    const handles = await task({ giveUpOn: RangeError, onFinalFailure }, outcomes).enqueueMany(docs(7));
    serve(t, worker);
    assert.deepEqual((await ends(handles)).map((state) => state[0]).join(''), 'ssffsss');
    assert.deepEqual(await results([handles[0], ...handles.slice(4)]), ['done', 1, 0, 1]);
    await eventually(() => finals.toSorted().join() === '2,3,successor', 'the successor and the hooks have run');
    assert.equal((await disque.deadLetters('index')).length, 2);
  });

  for (const [state, values] of Object.entries({
    succeeded: [2, 'ab', { rowCount: 2, rows: [], error: null }],
    failed: [[1], [], { errors: [new Error()] }, new Map([[0, sleep(0)]]), [1, 2].values()],
  })) {
    test(`after a value that is no list of outcomes, all jobs have ${state} without a retry`, async (t) => {
      const { worker, task, ends, sizes } = await setUp(t);
      const handles = [];
      for (const [at, value] of values.entries())
        handles.push(...(await task({ chunk: 2, chunkWait: NEVER }, () => value, `q${at}`).enqueueMany(docs(2))));
      serve(t, worker);
      assert.deepEqual([await ends(handles), sizes()], [handles.map(() => state), values.map(() => 2)]);
      await assert.rejects(handles[1].result(), state === 'failed' ? /or 2 outcomes, not 1/ : /one value for all/);
    });
  }

  test('the list of Promise.allSettled retries only what was rejected', async (t) => {
    const { worker, task, calls } = await setUp(t);
    const store = async ({ id }, { failures }) => (id === 1 && failures === 0 ? fail('busy') : id);
    const outcomes = (items, jobs) => Promise.allSettled(items.map((item, at) => store(item, jobs[at])));
    const handles = await task({ chunk: 3, chunkWait: NEVER }, outcomes).enqueueMany(docs(3));
    serve(t, worker);
    assert.deepEqual(await results(handles), [0, 1, 2]);
    assert.deepEqual(calls.slice(1), [[1]]);
  });

  for (const Thrown of [Error, GiveUp, RangeError]) {
    test(`one bad job makes one dead letter, and retries shrink, after ${Thrown.name}`, async (t) => {
      const { worker, task, ends } = await setUp(t, { concurrency: 1 });
      const seen = [];
      const outcomes = (items, jobs) => {
        seen.push(jobs.map(({ failures }) => failures));
        if (ids(items).includes(37)) throw new Thrown();
      };
      const handles = await task({ chunk: 64, giveUpOn: RangeError, maxAttempts: 5 }, outcomes).enqueueMany(docs(200));
      const errors = serve(t, worker);
      const states = await ends(handles);
      assert.deepEqual(
        range(200).filter((id) => states[id] !== 'succeeded'),
        [37],
      );
      for (const failures of seen) {
        assert.ok(failures.length <= Math.max(1, 64 / 4 ** Math.max(...failures)), String(failures));
        assert.equal(new Set(failures.map(Boolean)).size, 1);
      }
      assert.ok(seen.some((failures) => failures.length === 16));
      assert.ok(errors.length <= 5, 'a call is reported once');
    });
  }

  test('a last attempt runs alone', async (t) => {
    const { worker, task, ends, sizes } = await setUp(t, { concurrency: 1 });
    const index = task({ chunk: 100 }, (items) => (ids(items).includes(3) ? fail(new Error()) : undefined));
    const handles = await index.enqueueMany(docs(20), { maxAttempts: 2 });
    serve(t, worker);
    assert.equal((await ends(handles)).filter((state) => state === 'failed').length, 1);
    assert.deepEqual(sizes(), [20, ...Array(20).fill(1)]);
  });

  test('a thrown Snooze applies to all, and shrinks nothing', async (t) => {
    const { worker, task, sizes } = await setUp(t);
    const outcomes = (_, jobs) =>
      jobs[0].additionalDeliveries === 0 ? fail(new Snooze('', { delay: 0 })) : jobs.map((job) => job.failures);
    const handles = await task({ chunkWait: NEVER }, outcomes).enqueueMany(docs(10));
    serve(t, worker);
    assert.deepEqual([await results(handles), sizes()], [Array(10).fill(0), [10, 10]]);
  });

  test('a body that does not fit is left out, and waits for a newer worker', async (t) => {
    const { disque, worker, task, ends, calls } = await setUp(t);
    const index = task({ chunk: 3, chunkWait: NEVER, schema: z.object({ id: z.number() }) });
    const waiting = await disque.task('index').enqueue({ id: 'seven' });
    const broken = index.handle(await disque.add('index', '{', { keep: 60_000 }));
    const fitting = await index.enqueue({ id: 3 });
    serve(t, worker);
    assert.deepEqual([await ends([broken, fitting]), calls], [['failed', 'succeeded'], [[3]]]);
    await eventually(async () => /NeedsNewerWorker/.test((await waiting.status()).error), 'it waits');
    assert.equal((await disque.show(waiting.id)).nacks, 0);
  });

  test('a job that cannot run again runs alone', async (t) => {
    const { disque, worker, task, ends, sizes } = await setUp(t);
    const index = task({ chunkWait: 0 });
    const handles = [await index.enqueue({ id: 0 }), await disque.task('index').enqueue({ id: 1 }, { lease: 0 })];
    serve(t, worker);
    assert.deepEqual(
      [await ends(handles), sizes()],
      [
        ['succeeded', 'succeeded'],
        [1, 1],
      ],
    );
  });

  test('keys, priorities and delays', async (t) => {
    const { worker, task, calls } = await setUp(t, { concurrency: 1 });
    const [index, handles] = [task({ chunk: 2, chunkWait: NEVER }), []];
    const options = [{ key: 'k' }, { key: 'k' }, {}, { priority: 5 }, { priority: 7 }];
    for (const [id, each] of options.entries()) handles.push(await index.enqueue({ id }, each));
    await index.enqueue({ id: 5 }, { priority: 9, delay: NEVER });
    serve(t, worker);
    assert.deepEqual(await results(handles), [0, 0, 2, 3, 4]);
    assert.deepEqual(calls, [
      [4, 3],
      [0, 2],
    ]);
  });

  test('rerun runs again after the chunk', async (t) => {
    const { worker, task, calls } = await setUp(t);
    const again = latch();
    const index = task({ chunkWait: 0, key: 'k', rerun: true }, async ([{ id }]) => {
      if (id === 0) again.resolve(await index.enqueue({ id: 1 }).then(() => index.enqueue({ id: 2 })));
    });
    await index.enqueue({ id: 0 });
    serve(t, worker);
    await (await again).result();
    assert.deepEqual(calls, [[0], [2]]);
  });

  test('a group gives one job to a chunk, unless its policy allows more', async (t) => {
    const { disque, worker, task, calls } = await setUp(t);
    await disque.setPolicy('wide', { groupInFlight: 3 });
    const [index, wide] = [task({ chunk: 2, chunkWait: NEVER }), task({ chunk: 3, chunkWait: NEVER }, ids, 'wide')];
    const handles = [];
    for (const [id, group] of [...'gghh'].entries()) handles.push(await index.enqueue({ id }, { group }));
    serve(t, worker);
    await results(handles);
    assert.deepEqual(
      calls.map((call) => call.toSorted()),
      [
        [0, 2],
        [1, 3],
      ],
    );
    assert.deepEqual(await results(await wide.enqueueMany(docs(3), { group: 'g' })), [0, 1, 2]);
  });

  for (const [slots, concurrency] of [[10], [1], [10, 2]]) {
    test(`more partitions than places fill their chunks beside idle tasks: ${slots}, ${concurrency}`, async (t) => {
      const { disque, worker, task, sizes } = await setUp(t, { concurrency: slots });
      const index = task({ chunkWait: NEVER, partitioned: true, concurrency });
      for (const queue of 'abc') task({ partitioned: true }, ids, queue);
      await disque.setPolicy('index/*', { rate: '10/s' });
      const handles = await Promise.all(range(12).map((partition) => index.enqueueMany(docs(10), { partition })));
      serve(t, worker);
      for (const each of handles) await results(each);
      assert.deepEqual(sizes(), Array(12).fill(10));
    });
  }

  test('a chunk that is filling needs no slot, and gets one from a busy task when it is due', async (t) => {
    const { worker, task, calls, gathered } = await setUp(t, { concurrency: 1 });
    const [waiting, due] = [task({ chunkWait: NEVER }), task({ chunkWait: 300 }, ids, 'due')];
    const busy = worker.task('busy', async () => void (await busy.enqueue()));
    await waiting.enqueue({ id: 1 });
    serve(t, worker);
    await gathered();
    await (await busy.enqueue()).result();
    assert.deepEqual([await (await due.enqueue({ id: 2 })).result(), calls], [2, [[2]]]);
    await worker.stop();
  });

  test('chunks start early if too many jobs wait', async (t) => {
    const { worker, task, sizes } = await setUp(t, { concurrency: 1 });
    const index = task({ chunk: 1000, chunkWait: NEVER, partitioned: true });
    for (const partition of 'abc') await index.enqueueMany(docs(700), { partition });
    serve(t, worker);
    await eventually(() => sizes().length > 0, 'a chunk has started');
    assert.deepEqual(sizes(), [700]);
    await worker.stop();
  });

  test('chunks recover from a short one if in-flight equals their size', async (t) => {
    const { disque, worker, task, sizes } = await setUp(t);
    const mayEnd = latch();
    await disque.setPolicy('index', { inFlight: 10 });
    const index = task({ chunkWait: 200 }, async () => void (await mayEnd));
    // Its chunk is due later than the one that waits.
    const later = worker.task('later', ids, { chunk: 2, chunkWait: 500 });
    const handles = await index.enqueueMany(docs(4));
    serve(t, worker);
    try {
      await eventually(() => sizes().length > 0, 'the short call has begun');
      handles.push(...(await index.enqueueMany(docs(10))));
      await eventually(async () => (await disque.length('index')) === 4, 'the worker has what the limit allows');
      await (await later.enqueue({ id: 0 })).result();
    } finally {
      mayEnd.resolve();
    }
    await results(handles);
    assert.deepEqual(sizes(), [10, 4]);
  });

  test('a gathering chunk that gets no slot in the grace period returns uncounted', async (t) => {
    const { disque, worker, task, calls, gathered } = await setUp(t, { concurrency: 1, grace: 0 });
    const { id } = await task({ chunkWait: NEVER }).enqueue({ id: 0 });
    const hasBegun = latch();
    const busy = worker.task('busy', (_, { signal }) => (hasBegun.resolve(), sleep(NEVER, null, { signal })));
    serve(t, worker);
    await gathered();
    await busy.enqueue();
    await hasBegun;
    await worker.stop();
    const { state, nacks } = await disque.show(id);
    assert.deepEqual([state, nacks, calls], ['queued', 0, []]);
  });

  test('chunks keep waiting while there are more places than partitions', async (t) => {
    const { worker, task, calls, sizes, gathered } = await setUp(t, { concurrency: 10 });
    const mayEnd = latch();
    const index = task({ chunkWait: NEVER, partitioned: true, concurrency: 4 }, async () => void (await mayEnd));
    await index.enqueueMany(docs(30), { partition: 'a' });
    serve(t, worker);
    try {
      await eventually(() => calls.length === 3, 'one partition has all places but one');
      await index.enqueueMany(docs(1), { partition: 'b' });
      await gathered('index/b');
      await index.enqueueMany(docs(9), { partition: 'b' });
      await eventually(() => calls.length >= 4, 'the other partition has a call');
      assert.deepEqual(sizes(), [10, 10, 10, 10]);
    } finally {
      mayEnd.resolve();
    }
  });

  test('a lone partition fills its chunk in the only slot', async (t) => {
    const { disque, worker, task, sizes } = await setUp(t, { concurrency: 1 });
    await disque.setPolicy('index/*', { rate: '100/s' });
    const handles = await task({ chunkWait: NEVER, partitioned: true }).enqueueMany(docs(20), { partition: 'a' });
    serve(t, worker);
    await results(handles);
    assert.deepEqual(sizes(), [10, 10]);
  });

  for (const [slots, options] of [[4], [10, { concurrency: 4 }], [5, { partitioned: true }]]) {
    test(`retries that run alone spread over the free places: ${slots} slots`, async (t) => {
      const { worker, task } = await setUp(t, { concurrency: slots });
      const hasSpread = latch();
      let [running, most] = [0, 0];
      const outcomes = async (items) => {
        if (items.length > 1) throw new Error();
        most = Math.max(most, ++running);
        if (running === 3) hasSpread.resolve();
        await hasSpread;
        running--;
      };
      const index = task({ chunk: 100, chunkWait: 1000, maxAttempts: 2, ...options }, outcomes);
      const handles = await index.enqueueMany(docs(12));
      serve(t, worker);
      await Promise.all(handles.map((each) => each.result({ timeout: 20_000 }))).finally(() => hasSpread.resolve());
      assert.ok(most >= 3 && most <= (options?.concurrency ?? slots), String(most));
    });
  }

  test('a chunk has one partition', async (t) => {
    // No chunk starts early for want of a slot.
    const { worker, task, sizes } = await setUp(t, { concurrency: 60 });
    const index = task({ chunk: 5, chunkWait: NEVER, partitioned: true }, (_, jobs) =>
      jobs.map(() => jobs[0].partition),
    );
    const [keys, handles] = [range(40).map((id) => String(id % 4)), []];
    for (const [id, partition] of keys.entries()) handles.push(await index.enqueue({ id }, { partition }));
    serve(t, worker);
    assert.deepEqual([await results(handles), sizes()], [keys, Array(8).fill(5)]);
  });

  test('callbacks and barriers', async (t) => {
    const { worker, task, ends } = await setUp(t);
    const index = task({}, (items) => items.map(({ id }) => (id ? new GiveUp() : 0)));
    const [good, bad] = await index.enqueueMany(docs(2));
    const states = ({ batch }) => Promise.all(batch.map(async (member) => (await member.status()).state));
    const report = task({}, (_, jobs) => jobs.map(states), 'report');
    const callbacks = await Promise.all(
      [[good], [good, bad]].map((after) => report.enqueue({}, { after, onlyIfSucceeded: false })),
    );
    const refused = await report.enqueue({}, { after: [bad] });
    const barrier = index.handle(await worker.disque.add(index.queue, { $barrier: true }, { keep: 600_000 }));
    serve(t, worker);
    assert.deepEqual(await results([...callbacks, barrier]), [['succeeded'], ['succeeded', 'failed'], null]);
    assert.deepEqual(await ends([refused]), ['failed']);
  });

  test('schedules, successors and prepared jobs add items', async (t) => {
    const { disque, worker, task, calls } = await setUp(t);
    const index = task({ chunkWait: 0 });
    worker.schedule(index, { data: { id: 1 }, every: 1000 });
    await worker.task('first', () => index.successor({ id: 2 })).enqueue();
    await disque.enqueue((await index.enqueue({ id: 3 }, { prepared: NEVER })).id);
    serve(t, worker);
    await eventually(() => new Set(calls.flat()).size === 3, 'all have run');
  });

  test('each job has its progress, and its lease is renewed while it gathers and runs', async (t) => {
    const { disque, worker, task, sizes } = await setUp(t);
    const finish = latch();
    const renewed = async (count) => {
      const before = await renewals(disque);
      await eventually(async () => (await renewals(disque)) >= before + count, 'the leases were renewed');
    };
    const index = task({ chunk: 3, chunkWait: NEVER, lease: 1000 }, (_, jobs) => (jobs[1].progress('one'), finish));
    const handles = await index.enqueueMany(docs(2));
    serve(t, worker);
    await renewed(10);
    handles.push(await index.enqueue({ id: 2 }));
    await renewed(15);
    assert.deepEqual(await Promise.all(handles.map(async (each) => (await each.status()).progress)), [
      null,
      'one',
      null,
    ]);
    finish.resolve();
    await results(handles);
    assert.deepEqual(sizes(), [3]);
  });

  test('a job that is cancelled before the call is left out', async (t) => {
    const { worker, task, calls, gathered } = await setUp(t);
    const index = task({ chunk: 3, chunkWait: NEVER });
    const [cancelled, kept] = await index.enqueueMany(docs(2));
    const errors = serve(t, worker);
    await gathered();
    await cancelled.cancel();
    assert.deepEqual(await results([kept, await index.enqueue({ id: 2 })]), [1, 2]);
    assert.deepEqual([calls, errors], [[[1, 2]], []]);
  });

  test('a later cancellation aborts only its own signal', async (t) => {
    const { worker, task } = await setUp(t, { renewInterval: 50 });
    const outcomes = async (_, jobs) => {
      await handles[0].cancel();
      return Array(2).fill([await aborted(jobs[0]), jobs[1].signal.aborted]);
    };
    const handles = await task({ chunk: 2, chunkWait: NEVER }, outcomes).enqueueMany(docs(2));
    serve(t, worker);
    assert.deepEqual(await handles[1].result(), ['cancelled', false]);
    assert.equal((await handles[0].status()).state, 'cancelled');
  });

  test('hooks and the time limit apply to the call', async (t) => {
    const { worker, task } = await setUp(t);
    const seen = [];
    worker.around((_, next) =>
      next().then(
        () => seen.push('done'),
        (error) => (seen.push(error.reason), fail(error)),
      ),
    );
    const outcomes = async (_, jobs) => {
      if (jobs.length > 1) await aborted(jobs[2]);
      return jobs.map(({ failures }) => failures);
    };
    const handles = await task({ chunk: 3, chunkWait: NEVER, timeLimit: 1000 }, outcomes).enqueueMany(docs(3));
    const errors = serve(t, worker);
    assert.deepEqual(await results(handles), [1, 1, 1]);
    assert.deepEqual([seen.toSorted(), errors.length], [['done', 'done', 'done', 'time-limit'], 1]);
  });

  test('a hook that suppresses the error acknowledges all', async (t) => {
    const { worker, task, ends } = await setUp(t);
    worker.around((_, next) => next().catch(() => {}));
    const handles = await task({}, () => fail(new Error())).enqueueMany(docs(3));
    serve(t, worker);
    assert.deepEqual(await ends(handles), Array(3).fill('succeeded'));
  });

  test('a call takes one slot, and one place of the concurrency', async (t) => {
    const { worker, task, sizes } = await setUp(t, { concurrency: 3 });
    let [running, most] = [0, 0];
    const outcomes = async () => {
      most = Math.max(most, ++running);
      await eventually(() => most > 1, 'two calls have run at once');
      await sleep(5);
      running--;
    };
    const handles = await task({ chunkWait: NEVER, concurrency: 2 }, outcomes).enqueueMany(docs(60));
    serve(t, worker);
    await results(handles);
    assert.deepEqual([most, sizes()], [2, Array(6).fill(10)]);
  });

  for (const [concurrency, partitioned] of [
    [1, false],
    [1, true],
    [3, false],
    [3, true],
  ]) {
    test(`chunks and other tasks do not starve each other: ${concurrency} slots, partitioned ${partitioned}`, async (t) => {
      const { worker, task } = await setUp(t, { concurrency });
      const order = [];
      await worker.task('plain', () => void order.push('plain')).enqueueMany(docs(100));
      await task({ partitioned }, () => void order.push('chunk')).enqueueMany(
        docs(1000),
        partitioned ? { partition: 'a' } : {},
      );
      serve(t, worker);
      await eventually(() => order.length >= 50, 'many have run');
      assert.equal(new Set(order.slice(0, 50)).size, 2);
    });
  }

  test('at a shutdown, a gathering chunk starts at once', async (t) => {
    const { disque, worker, task, gathered } = await setUp(t);
    const handles = await task({ chunkWait: NEVER }).enqueueMany(docs(3));
    t.after(() => worker.stop());
    worker.run();
    await gathered();
    await worker.stop();
    assert.deepEqual(await results(handles.map(({ id }) => disque.task('index').handle(id))), range(3));
  });

  for (const [how, outcomes] of Object.entries({
    stops: async (_, jobs) => (await aborted(jobs[1]), jobs[1].signal.throwIfAborted()),
    'runs on': () => latch(),
  })) {
    test(`after the grace period, the jobs of a call that ${how} return uncounted`, async (t) => {
      const { disque, worker, task, calls } = await setUp(t);
      const handles = await task({ chunk: 3, chunkWait: NEVER }, outcomes).enqueueMany(docs(3));
      serve(t, worker);
      await eventually(() => calls.length > 0, 'the call has begun');
      await worker.stop();
      const shown = await Promise.all(handles.map(({ id }) => disque.show(id)));
      assert.deepEqual(
        shown.map(({ state, nacks }) => [state, nacks]),
        Array(3).fill(['queued', 0]),
      );
    });
  }

  for (const [slots, isChunked] of [1, 3].flatMap((slots) => [true, false].map((flag) => [slots, flag]))) {
    test(`a backlog gets every slot beside idle tasks of all kinds: ${slots}, chunks ${isChunked}`, async (t) => {
      const { worker, task } = await setUp(t, { concurrency: slots });
      let [arrived, round] = [0, latch()];
      const together = async () => {
        const own = round;
        if (++arrived % slots === 0) [round] = [latch(), own.resolve()];
        await own;
      };
      const [plain, index] = [worker.task('plain', together), task({ chunkWait: NEVER }, together)];
      for (const chunk of [2, 3, 4, 5]) task({ chunk }, ids, `idle${chunk}`);
      serve(t, worker);
      const handles = await (isChunked ? index.enqueueMany(docs(30 * slots)) : plain.enqueueMany(docs(3 * slots)));
      const ends = await worker.disque.wait(ids(handles));
      assert.deepEqual(new Set(ends.map(({ reason }) => reason)), new Set(['acknowledged']));
    });
  }

  test('a backlog of chunks shares the slots with one of long jobs', async (t) => {
    const { worker, task, calls } = await setUp(t, { concurrency: 5 });
    const [mayEnd, long] = [latch(), []];
    t.after(mayEnd.resolve);
    await task({}, () => mayEnd).enqueueMany(docs(100));
    await worker.task('long', (doc) => (long.push(doc), mayEnd)).enqueueMany(docs(10));
    serve(t, worker);
    await eventually(() => calls.length + long.length === 5, 'all slots are taken');
    assert.deepEqual([calls.length, long.length].sort(), [2, 3]);
  });

  test('fresh and failed jobs of one fetch run in separate calls', async (t) => {
    const { disque, worker, task, calls, sizes } = await setUp(t, { concurrency: 1 });
    const index = task({ chunk: 8 });
    const handles = await index.enqueueMany(docs(5));
    await disque.nack(ids(await disque.fetch('index', { count: 5 })));
    handles.push(...(await index.enqueueMany(docs(8).slice(5), { priority: 1 })));
    serve(t, worker);
    assert.deepEqual(await results(handles), range(8));
    assert.deepEqual(
      [calls.find((call) => call.includes(5)), sizes()],
      [
        [5, 6, 7],
        [3, 2, 2, 1],
      ],
    );
  });
});
