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
const supervise = (t, code, ...args) => launch(t, { code, args });

async function launch(t, { code, args, nodeArgs = [] }) {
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
  const child = spawn(process.execPath, [...nodeArgs, ...words], {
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

describe('the readiness of a worker whose slots are taken', { concurrency: 2, timeout: 300_000 }, () => {
  /** Each note `skip SECONDS` advances the clock of the supervisor. Its processes keep the real one. */
  const CLOCK = `
    import { readFileSync } from 'node:fs';
    const real = performance.now.bind(performance);
    const skips = () => [...readFileSync('notes', 'utf8').matchAll(/^skip (.*)/gm)];
    if (!process.send) performance.now = () => skips().reduce((now, [, seconds]) => now + seconds * 1000, real());`;
  const TASKS = `
    const hang = () => (note('long', process.pid), never());
    worker.task('single', hang, { concurrency: 1 });
    worker.task('limited', hang, { timeLimit: 3_600_000 });
    worker.task('undecided', hang, { timeLimit: () => undefined });
    worker.task('index', hang, { chunk: 2, chunkWait: 3_600_000 });
    worker.task('parked', hang, { chunk: 2, chunkWait: 3_600_000, timeLimit: 3_600_000 });
    worker.task('diligent', async (data, job) => {
      hang();
      await until('report');
      for (;;) await sleep(20, job.progress('busy'));
    });`;

  async function start(t, queues, ...more) {
    const args = ['--health-port', '127.0.0.1:0', '--concurrency', '2', ...more];
    const nodeArgs = ['--import', `data:text/javascript,${encodeURIComponent(CLOCK)}`];
    const app = await launch(t, { code: TASKS, args, nodeArgs });
    await app.logged('health checks are served');
    app.get = async (path) => {
      const response = await fetch(`http://${/served on (\S+)/.exec(app.log)[1]}${path}`);
      return `${response.status} ${(await response.text()).trim()}`;
    };
    app.run = async (...names) => {
      const count = app.notes('long').length + 1;
      for (const name of names) await app.enqueue(name);
      await app.noted('long', count);
      // The reports about these jobs were sent before they began, so the supervisor has read them once it has answered.
      await app.get('/health/live');
    };
    app.after = (seconds) => (app.note(`skip ${seconds}`), app.get('/health/ready'));
    app.becomesReady = () => eventually(async () => (await app.after(0)) === '200 ok', 'it is ready');
    for (const queue of queues) await app.run(...[queue].flat());
    return app;
  }

  function assertIsStuck(answer, ...tasks) {
    assert.deepEqual(answer.replace(/\b[3-9]\d\d s/g, 'N s').split('\n'), [
      '503 no work for N s: jobs without a time limit take all slots',
      ...tasks.map((task) => `${task} running, the oldest for N s`),
    ]);
  }

  test('a worker full of hanging tasks says so until a slot is free', async (t) => {
    const app = await start(t, ['undecided', 'long']);
    assert.equal(await app.after(200), '200 ok');
    assertIsStuck(await app.after(100), 'undecided: 1', 'long: 1');
    assert.equal(await app.get('/health/live'), '200 ok');
    assert.match(await app.get('/metrics'), /^disque_worker_ready 0$/m);
    app.note('finish');
    await app.becomesReady();
    // It stays ready beside the other job, because it asks for more.
    await app.after(300);
    await app.becomesReady();
  });

  test('progress is work, even with the same text', async (t) => {
    const app = await start(t, ['diligent', 'diligent']);
    assertIsStuck(await app.after(300), 'diligent: 2');
    app.note('report');
    await app.becomesReady();
    await app.after(300);
    await app.becomesReady();
  });

  test('a job within its time limit is work', async (t) => {
    const app = await start(t, ['long', 'limited']);
    assert.equal(await app.after(3000), '200 ok');
  });

  test('a free slot that no task may use does not count', async (t) => {
    const app = await start(t, ['single'], '--only', 'single');
    assertIsStuck(await app.after(300), 'single: 1');
  });

  test('a chunk that hangs is named, and a job that waits for its chunk is no work', async (t) => {
    const app = await start(t, []);
    await app.enqueue('parked');
    await eventually(async () => (await app.get('/metrics')).includes('running{queue="parked"} 1'), 'it is held');
    await app.run('long');
    await app.run('index', 'index');
    assertIsStuck(await app.after(300), 'long: 1', 'index: 2');
  });

  test('one process that works keeps the worker ready', async (t) => {
    const app = await start(t, ['single'], '--processes', '2', '--only', 'single');
    await app.after(300);
    await app.becomesReady();
    await app.run('single');
    assertIsStuck(await app.after(300), 'single: 2');
  });
});
