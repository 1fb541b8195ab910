// A call does what it says: concurrent adds keep their order, a returned error fails its job, and a script ends by itself.

import assert from 'node:assert/strict';
import { execFile, spawn } from 'node:child_process';
import { once } from 'node:events';
import { describe, test } from 'node:test';
import { setImmediate as nextTurn } from 'node:timers/promises';
import { promisify } from 'node:util';

import { GiveUp, Refused, Snooze, TryAgain, Unreachable, Worker } from '../src/index.js';
import { capture } from '../src/testing.js';
import { cluster, eventually } from './servers.js';
import { client, latch, single } from './setup.js';

const PATIENT = { timeout: 60_000 };
const numbers = (count) => Array.from({ length: count }, (_, number) => number);
const schemaOf = (validate) => ({ '~standard': { version: 1, vendor: 'test', validate } });

/** Fetches and acknowledges so many jobs, and resolves to their data. */
async function take(disque, count) {
  const taken = [];
  while (taken.length < count) {
    const [job] = await disque.fetch('q', PATIENT);
    taken.push(job.json());
    await job.ack();
  }
  return taken;
}

function run(t, address, declare) {
  const worker = new Worker(address, { grace: 0 }).on('error', () => {});
  const declared = declare(worker);
  worker.run();
  t.after(() => worker.stop());
  return declared;
}

describe('concurrent adds to a group', { concurrency: true, timeout: 120_000 }, () => {
  test('keep the order of their calls, whichever method makes them', async (t) => {
    const disque = client(t, (await cluster(t, 3))[0].address);
    const [task, options] = [disque.task('q', { enqueueTimeout: 60_000 }), { group: 'g', ...PATIENT }];
    const methods = [
      (number) => task.enqueue(number, { group: 'g' }),
      (number) => disque.add('q', String(number), options),
      (number) => task.enqueueMany([number], { group: 'g' }),
      (number) => disque.addMany('q', [String(number)], options),
      (number) => task.enqueue(number, { group: 'g', key: `key ${number}` }),
    ];
    await Promise.all(numbers(50).map((number) => methods[number % methods.length](number)));
    assert.deepEqual(await take(disque, 50), numbers(50));
  });

  test('keep it if the schema is slower for the first, and go on after a failure', async (t) => {
    const { disque } = await single(t);
    const schema = schemaOf(async (value) => {
      for (let turns = 10 - value; turns > 0; turns--) await nextTurn();
      return value === 2 ? { issues: [{ message: 'not two' }] } : { value };
    });
    const task = disque.task('q', { schema, group: 'g' });
    const calls = numbers(6).map((number) => task.enqueue(number, number === 4 ? { replicate: 9 } : {}));
    const errors = (await Promise.allSettled(calls)).map(({ reason }) => reason?.constructor);
    assert.deepEqual(errors, [undefined, undefined, TypeError, undefined, Refused, undefined]);
    assert.deepEqual(await take(disque, 4), [0, 1, 3, 5]);
  });

  test('wait no longer than their timeouts and signals allow, and hold up no other group', async (t) => {
    const { disque } = await single(t);
    const gate = latch();
    const task = disque.task('q', { schema: schemaOf(async (value) => (value === 0 && (await gate), { value })) });
    const [aborting, group] = [new AbortController(), 'g'];
    const first = task.enqueue(0, { group, enqueueTimeout: 60_000 });
    const late = task.enqueue(1, { group, enqueueTimeout: 1 });
    const aborted = task.enqueue(2, { group, signal: aborting.signal });
    const last = task.enqueue(3, { group, enqueueTimeout: 60_000 });
    aborting.abort();
    await assert.rejects(aborted, { name: 'AbortError' });
    await assert.rejects(late, Unreachable);
    await task.enqueue(4, { group: 'other' });
    assert.deepEqual(await take(disque, 1), [4]);
    gate.resolve();
    await Promise.all([first, last]);
    assert.deepEqual(await take(disque, 2), [0, 3]);
  });
});

describe('a returned error', { concurrency: true, timeout: 120_000 }, () => {
  test('ends the job of a task as a thrown one does', async (t) => {
    const { address } = await single(t);
    const errors = { GiveUp: new GiveUp('no use'), TryAgain: new TryAgain('later'), Error: new Error('broken') };
    const task = run(t, address, (worker) =>
      worker.task('q', (name, job) => (job.attempt === 1 ? errors[name] : 'second'), { backoff: 1 }),
    );
    await assert.rejects((await task.enqueue('GiveUp')).result(PATIENT), /dead: GiveUp: no use/);
    for (const name of ['TryAgain', 'Error']) assert.equal(await (await task.enqueue(name)).result(PATIENT), 'second');
  });

  for (const hooks of [0, 1]) {
    test(`ends the job of a handler within ${hooks} hooks`, async (t) => {
      const { address, disque } = await single(t);
      const returns = [new Snooze('wait', { delay: 1 }), new GiveUp('no use')];
      run(t, address, (worker) => {
        worker.handle('q', () => returns.shift());
        if (hooks) worker.around((_, next) => next());
      });
      await assert.rejects(disque.call('q', 'x', PATIENT), { reason: 'dead' });
      assert.deepEqual(returns, []);
    });
  }

  test('is a result if it is only part of one', async (t) => {
    const { address } = await single(t);
    const value = { name: 'Error', message: 'plain data' };
    const task = run(t, address, (worker) => worker.task('q', () => value));
    assert.deepEqual(await (await task.enqueue()).result(PATIENT), value);
  });
});

test('a capture rejects with a returned error, and lets a job enqueue into its own group', async (t) => {
  const worker = new Worker('unused.invalid');
  const options = { group: 'g' };
  const task = worker.task(
    'q',
    async (left) => (left ? void (await task.enqueue(left - 1)) : new GiveUp('end')),
    options,
  );
  const tasks = capture({ worker, eager: true });
  t.after(() => tasks.restore());
  await assert.rejects(task.enqueue(1), GiveUp);
});

describe('a script without close()', { concurrency: true, timeout: 120_000 }, () => {
  const library = new URL('../src/index.mjs', import.meta.url);
  const words = (code) => ['--input-type=module', '--eval', `import { Disque, Worker } from '${library}'; ${code}`];
  const output = async (code) => (await promisify(execFile)(process.execPath, words(code), PATIENT)).stdout;

  test('ends once its calls have, also those that it has not awaited', async (t) => {
    const { address, disque } = await single(t);
    await output(`
      const task = new Worker('${address}').task('q', () => {});
      await task.enqueue(0);
      await new Promise((resolve) => setTimeout(resolve, 1));
      for (let number = 1; number < 20; number++) task.enqueue(number, { group: number % 2 ? 'g' : undefined });`);
    assert.deepEqual(new Set(await take(disque, 20)), new Set(numbers(20)));
  });

  test('waits for a result', async (t) => {
    const { address, disque } = await single(t);
    const printed = output(`console.log(await (await new Disque('${address}').task('q').enqueue()).result());`);
    await eventually(async () => String(await disque.command('INFO')).includes('blocked_clients:1'), 'it waits');
    await disque.complete((await disque.fetch('q'))[0].id, '42');
    assert.equal(await printed, '42\n');
  });

  test('stays alive while its worker runs, even if nothing else is under way', async (t) => {
    const { address } = await single(t);
    const code = `
      const worker = new Worker('${address}');
      worker.handle('q', () => {}).onStart(async () => {
        await worker.disque.command('PING');
        await new Promise((resolve) => setTimeout(resolve, 300).unref());
        console.log('started');
      });
      worker.run();`;
    const child = spawn(process.execPath, words(code));
    t.after(() => child.kill('SIGKILL'));
    assert.equal(String(await Promise.race([once(child.stdout, 'data'), once(child, 'exit')])), 'started\n');
    child.kill();
    await once(child, 'exit');
  });
});
