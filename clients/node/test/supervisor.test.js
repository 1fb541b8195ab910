// One task's trouble harms no other under disque-worker: retiring processes, a blocked event loop, subprocesses, ports and health.

import assert from 'node:assert/strict';
import { spawn } from 'node:child_process';
import { once } from 'node:events';
import { appendFileSync, mkdtempSync, readFileSync, rmSync, writeFileSync } from 'node:fs';
import { constants, tmpdir } from 'node:os';
import { join } from 'node:path';
import { describe, test } from 'node:test';
import { fileURLToPath } from 'node:url';

import { eventually, renewals } from './servers.js';
import { single } from './setup.js';

const PATIENT = { timeout: 100_000 };
const PRELUDE = `
  import { execFileSync, spawn } from 'node:child_process';
  import { appendFileSync, readFileSync } from 'node:fs';
  import { createServer } from 'node:net';
  import { setTimeout as sleep } from 'node:timers/promises';
  import { Worker } from '${new URL('../src/index.js', import.meta.url)}';
  export const worker = new Worker(process.env.ADDRESS);
  const note = (...words) => appendFileSync('notes', words.join(' ') + '\\n');
  const has = (word) => readFileSync('notes', 'utf8').includes(word);
  const until = async (word) => { while (!has(word)) await sleep(20); };
  const never = () => new Promise(() => {});
  worker.task('pid', () => process.pid);
  worker.task('long', () => (note('long', process.pid), until('finish')));`;

/** Runs the command with these tasks beside `pid` and `long`. A shutdown has no grace period. */
async function supervise(t, code, ...args) {
  const { server, address, disque } = await single(t);
  const cwd = mkdtempSync(join(tmpdir(), 'disque-supervisor-'));
  const notes = join(cwd, 'notes');
  writeFileSync(join(cwd, 'tasks.mjs'), PRELUDE + code);
  writeFileSync(notes, '');
  const words = [
    fileURLToPath(new URL('../src/processes/cli.js', import.meta.url)),
    'tasks.mjs',
    '--grace',
    '0',
    ...args,
  ];
  const child = spawn(process.execPath, words, {
    cwd,
    env: { ...process.env, ADDRESS: address },
    stdio: ['ignore', 'ignore', 'pipe'],
  });
  const app = {
    server,
    disque,
    child,
    log: '',
    status: once(child, 'close').then(([status]) => status),
    enqueue: (queue, options) => disque.task(queue).enqueue(null, { maxAttempts: 1, ...options }),
    pid: async () => (await app.enqueue('pid')).result(PATIENT),
    note: (word) => appendFileSync(notes, `${word}\n`),
    /** The rest of each note that begins with the word. */
    notes: (word) =>
      [...readFileSync(notes, 'utf8').matchAll(new RegExp(`^${word} (.*)`, 'gm'))].map(([, rest]) => rest),
    noted: (word, count = 1) => eventually(() => app.notes(word).length >= count, `${word} is noted ${count} times`),
    logged: (text) => eventually(() => app.log.includes(text), `the log says: ${text}`),
  };
  child.stderr.on('data', (text) => (app.log += text));
  t.after(async () => {
    child.kill();
    await app.status;
    rmSync(cwd, { recursive: true });
  });
  return app;
}

/** A zombie has ended too, and a process with a pending SIGKILL runs no more code. */
function isRunning(pid) {
  try {
    const status = readFileSync(`/proc/${pid}/status`, 'utf8');
    const pending = BigInt(`0x${/^ShdPnd:\s*(\w+)/m.exec(status)[1]}`);
    return !/^State:\s*Z/m.test(status) && !(pending & (1n << BigInt(constants.signals.SIGKILL - 1)));
  } catch {
    return false;
  }
}

describe('the supervisor', { concurrency: 4, timeout: 300_000 }, () => {
  test("another task's block does not count against a time limit", async (t) => {
    const app = await supervise(
      t,
      `
      worker.task('blocks', () => { while (!has('renewed')) Atomics.wait(new Int32Array(new SharedArrayBuffer(4)), 0, 0, 20); });
      worker.task('mail', () => (note('mail', 1), until('computed')), { timeLimit: 2000 });
      worker.task('compute', async () => {
        await until('mail');
        execFileSync('sleep', ['6']);
        note('computed', 1);
      }, { timeLimit: 120_000 });`,
    );
    // The thread that measures blocks starts with the first job. Only it can renew the lease of a job that blocks.
    await app.pid();
    const before = await renewals(app.disque);
    const blocker = await app.enqueue('blocks');
    await eventually(async () => (await renewals(app.disque)) > before, "the lease keeper's thread runs");
    app.note('renewed');
    await blocker.result(PATIENT);
    const handles = [await app.enqueue('compute'), await app.enqueue('mail')];
    await Promise.all(handles.map((handle) => handle.result(PATIENT)));
    assert.doesNotMatch(app.log, /was killed/);
    assert.equal(app.notes('mail').length, 1);
  });

  test('a healthy job finishes in the process of a hung one, without a grace period', async (t) => {
    const app = await supervise(t, `worker.task('hang', never, { timeLimit: 50 });`);
    const long = await app.enqueue('long');
    await app.noted('long');
    const hung = await app.enqueue('hang');
    await eventually(async () => (await app.pid()) !== Number(app.notes('long')[0]), 'the replacement works');
    // This outlasts the old process's last fetch, and the time for which a shutdown would wait after it.
    await (await app.enqueue('pid', { delay: 3000 })).result();
    app.note('finish');
    await long.result();
    await assert.rejects(hung.result(), /time limit/);
    assert.equal(app.notes('long').length, 1);
  });

  test('fetching goes on while retiring processes have long jobs', async (t) => {
    const app = await supervise(t, '', '--max-tasks', '1');
    const handles = [];
    for (let count = 1; count <= 5; count++) {
      handles.push(await app.enqueue('long'));
      await app.noted('long', count);
    }
    const newest = Number(app.notes('long')[4]);
    assert.equal(await app.pid(), newest);
    await app.logged(`process ${newest} keeps working, since 4 processes`);
    app.note('finish');
    await Promise.all(handles.map((handle) => handle.result()));
    await eventually(() => !isRunning(newest), 'it is replaced too');
  });

  test('subprocesses end before the next attempt, and at SIGHUP', { skip: process.platform !== 'linux' }, async (t) => {
    const app = await supervise(
      t,
      `
      const start = () => spawn('sh', ['-c', 'sleep 600 & echo sleeps $! >> notes; wait'], { stdio: 'ignore' });
      worker.task('limited', (_, { signal }) => (start(), sleep(600_000, 0, { signal })), { timeLimit: 500 });
      worker.task('unlimited', () => (start(), never()));`,
    );
    await assert.rejects((await app.enqueue('limited')).result(PATIENT), /time limit/);
    assert.deepEqual(app.notes('sleeps').map(isRunning), [false]);
    await app.enqueue('unlimited');
    await app.noted('sleeps', 2);
    app.child.kill('SIGHUP');
    assert.equal(await app.status, 0);
    await eventually(() => !app.notes('sleeps').some(isRunning), 'none is left');
  });

  test('an application that listens recovers from a crash and a hung job, and its hooks see them', async (t) => {
    const app = await supervise(
      t,
      `
      worker.onStart(() => void createServer().listen('\\0' + process.cwd()));
      worker.around((job, next) => next().catch((error) => (note(job.queue, error.name, error.isCounted, job.text), Promise.reject(error))));
      worker.task('crash', () => process.exit(1));
      worker.task('hang', never, { timeLimit: 50 });`,
    );
    const long = await app.enqueue('long');
    await app.noted('long');
    const crash = await app.enqueue('crash');
    await app.noted('crash');
    app.note('finish');
    await long.result(PATIENT);
    await assert.rejects(crash.result(PATIENT), /ProcessDied/);
    await assert.rejects((await app.enqueue('hang')).result(PATIENT), /time limit/);
    // If the process stalls, it is killed, and only its replacement calls the hook.
    await app.noted('hang');
    assert.deepEqual(
      [app.notes('crash'), app.notes('hang')],
      [['ProcessDied false null', 'ProcessDied true null'], ['JobAborted  null']],
    );
    assert.match(app.log, /replaced in place/);
    assert.ok(app.log.includes(`job ${crash.id} of crash is dead-lettered: ProcessDied`));
  });

  test('a hook that blocks is not entered again for the job whose process it has ended', async (t) => {
    const app = await supervise(
      t,
      `
      worker.around((job, next) => { while (job.queue === 'blocks'); return next(); });
      worker.task('blocks', () => {}, { timeLimit: 50 });`,
    );
    await assert.rejects((await app.enqueue('blocks')).result(PATIENT), /time limit/);
    await app.pid();
    assert.equal(app.log.match(/process \d+ was killed/g).length, 1);
  });

  test('in partitions, crashes and time limits reach the hook, and metrics name only the task', async (t) => {
    const code = `
      const onFinalFailure = (data, error, job) => note('final', job.partition, error.constructor.name);
      worker.task('fails', (crashes) => (crashes ? process.exit(1) : never()), { partitioned: true, timeLimit: 100, onFinalFailure });
      worker.task('runs', never, { partitioned: true });`;
    const app = await supervise(t, code, '--health-port', '127.0.0.1:0');
    const [fails, runs] = ['fails', 'runs'].map((name) => app.disque.task(name, { partitioned: true, maxAttempts: 1 }));
    for (const [at, partition] of ['a', 'b'].entries()) {
      await fails.enqueue(partition === 'b', { partition });
      await app.noted('final', at + 1);
    }
    assert.deepEqual(app.notes('final'), ['a JobAborted', 'b ProcessDied']);
    for (const partition of 'ab') await runs.enqueue(null, { partition });
    const metrics = async () => (await fetch(`http://${/served on (\S+)/.exec(app.log)[1]}/metrics`)).text();
    for (const sample of ['jobs_running{queue="runs"} 2', 'attempts_total{queue="fails",outcome="dead_lettered"} 2'])
      await eventually(async () => (await metrics()).includes(sample), sample);
    assert.doesNotMatch(await metrics(), /queue="\w+\//);
  });

  test('health checks follow the start, the cluster and the stop', async (t) => {
    const app = await supervise(
      t,
      `worker.onStart(() => until('start')).onStop(() => until('stop'));`,
      '--health-port',
      '127.0.0.1:0',
    );
    await app.logged('health checks are served');
    const get = async (path) => {
      const response = await fetch(`http://${/served on (\S+)/.exec(app.log)[1]}${path}`);
      return `${response.status} ${(await response.text()).trim()}`;
    };
    const becomes = (text) => eventually(async () => (await get('/health/ready')) === text, `readiness is ${text}`);
    assert.deepEqual(
      [await get('/health/live?a'), await get('/health/ready'), await get('/')],
      ['200 ok', '503 starting', '404 not found'],
    );
    app.note('start');
    await becomes('200 ok');
    await app.enqueue('long');
    await app.pid();
    const samples = [
      'ready 1',
      'processes{state="serving"} 1',
      'jobs_running{queue="long"} 1',
      'attempts_total{queue="pid",outcome="succeeded"} 1',
    ];
    await eventually(
      () => get('/metrics').then((text) => samples.every((sample) => text.includes(`\ndisque_worker_${sample}\n`))),
      'the metrics show it',
    );
    app.note('finish');
    await app.server.kill();
    await becomes('503 no node answers');
    app.child.kill();
    await becomes('503 stopping');
    app.note('stop');
    assert.equal(await app.status, 0);
  });

  test('a start hook that hangs does not hold up a stop', async (t) => {
    const app = await supervise(t, `worker.onStart(() => (note('start', 1), never()));`);
    await app.noted('start');
    app.child.kill();
    assert.equal(await app.status, 0);
  });
});

test('another process calls onFinalFailure for a job that hangs, blocks or crashes', PATIENT, async (t) => {
  const app = await supervise(
    t,
    `const onFinalFailure = (data, error, job) => note('final', job.queue, data, error.name);
    worker.task('hangs', never, { timeLimit: 50, onFinalFailure });
    worker.task('blocks', () => { for (;;); }, { timeLimit: 50, onFinalFailure });
    worker.task('crashes', () => process.exit(1), { onFinalFailure });`,
  );
  for (const [at, queue] of ['hangs', 'blocks', 'crashes'].entries()) {
    await assert.rejects((await app.disque.task(queue).enqueue(at, { maxAttempts: 1 })).result(PATIENT), /dead/);
    await app.noted('final', at + 1);
  }
  assert.deepEqual(app.notes('final'), ['hangs 0 JobAborted', 'blocks 1 JobAborted', 'crashes 2 ProcessDied']);
});
