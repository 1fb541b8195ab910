// The disque-worker command: time limits, crashes, recycling, reloading and shutdown.

import assert from 'node:assert/strict';
import { spawn } from 'node:child_process';
import { once } from 'node:events';
import { mkdtempSync, readFileSync, rmSync, writeFileSync } from 'node:fs';
import { tmpdir } from 'node:os';
import { join } from 'node:path';
import { describe, test } from 'node:test';
import { fileURLToPath } from 'node:url';

import { cluster, eventually, renewals } from './servers.js';
import { client, infoNumber, single } from './setup.js';

const COMMAND = fileURLToPath(new URL('../src/processes/cli.js', import.meta.url));
const PATIENT = { timeout: 100_000 };

/** An application directory. In its code, `note(text)` records the text with the process ID, and `until(text)` waits for a note. */
async function application(t, code, workerOptions = {}, servers = single(t)) {
  const { address, disque } = await servers;
  const cwd = mkdtempSync(join(tmpdir(), 'disque-application-'));
  t.after(() => rmSync(cwd, { recursive: true, force: true, maxRetries: 3 }));
  const write = (body) => {
    const start = `
      import { appendFileSync, readFileSync } from 'node:fs';
      import { setTimeout as sleep } from 'node:timers/promises';
      import { Worker } from '${new URL('../src/index.js', import.meta.url)}';
      export const worker = new Worker('${address}', ${JSON.stringify(workerOptions)});
      const note = (text) => appendFileSync('notes', text + ' ' + process.pid + '\\n');
      const until = async (text) => { while (!readFileSync('notes', 'utf8').includes(text)) await sleep(10); };`;
    writeFileSync(join(cwd, 'tasks.mjs'), start + body);
  };
  write(code);
  writeFileSync(join(cwd, 'notes'), '');
  const lines = () => readFileSync(join(cwd, 'notes'), 'utf8').split('\n');
  return {
    disque,
    write,
    note: (text) => writeFileSync(join(cwd, 'notes'), `${text} 0\n`, { flag: 'a' }),
    /** The processes that have made this note. */
    pids: (text) =>
      lines()
        .filter((line) => line.startsWith(`${text} `))
        .map((line) => Number(line.split(' ').at(-1))),
    start(...args) {
      return this.startWith([], ...args);
    },
    startWith(nodeOptions, ...args) {
      const child = spawn(process.execPath, [...nodeOptions, COMMAND, 'tasks.mjs', ...args], {
        cwd,
        detached: true,
        stdio: ['ignore', 'ignore', 'pipe'],
      });
      const command = { child, log: '', status: once(child, 'close').then(([status]) => status) };
      child.stderr.on('data', (text) => (command.log += text));
      t.after(() => isAlive(-child.pid) && process.kill(-child.pid, 'SIGKILL'));
      return command;
    },
  };
}

function isAlive(pid) {
  try {
    return process.kill(pid, 0);
  } catch {
    return false;
  }
}

describe('disque-worker', { concurrency: 4, timeout: 300_000 }, () => {
  test('a CommonJS module may export a promise of its worker', async (t) => {
    const { address, disque } = await single(t);
    const cwd = mkdtempSync(join(tmpdir(), 'disque-application-'));
    t.after(() => rmSync(cwd, { recursive: true }));
    const start = (code) => {
      const prelude = `
        const { Worker } = require(${JSON.stringify(fileURLToPath(new URL('../src/index.js', import.meta.url)))});
        const worker = new Worker('${address}');
        const declare = () => (worker.task('q', () => process.pid), worker);
        const later = require('node:timers/promises').setTimeout(10);`;
      writeFileSync(join(cwd, 'app.cjs'), prelude + code);
      const child = spawn(process.execPath, [COMMAND, 'app.cjs'], { cwd, stdio: ['ignore', 'ignore', 'pipe'] });
      t.after(() => child.kill());
      return { child, log: child.stderr.toArray().then(String), ended: once(child, 'close') };
    };
    for (const code of [
      'module.exports = later.then(declare);',
      'exports.worker = later.then(declare); exports.later = later;',
      'exports.worker = declare(); exports.never = new Promise(() => {});',
      'exports.worker = new Promise((resolve) => setTimeout(resolve, 500).unref()).then(declare);',
    ]) {
      const { child, log, ended } = start(code);
      const result = (await disque.task('q').enqueue()).result(PATIENT);
      assert.equal(typeof (await Promise.race([result, log])), 'number');
      child.kill();
      assert.deepEqual(await ended, [0, null]);
    }
    for (const [code, message] of [
      ['exports.worker = later.then(() => Promise.reject(new Error("no database")));', /no database/],
      [
        'exports.db = new Promise((_, reject) => setTimeout(reject, 9000)); exports.worker = later.then(declare);',
        /still waiting for the promise that app.cjs exports as db\. .* app.cjs:NAME/,
      ],
      ['exports.worker = worker.onStart(declare);', /give disque-worker a promise of the worker/],
    ]) {
      const { log, ended } = start(code);
      assert.match(await log, message);
      assert.deepEqual(await ended, [1, null]);
    }
  });

  test('a task that ignores its time limit ends with its process, before its next attempt', async (t) => {
    const app = await application(
      t,
      `
      const isAlive = (pid) => { try { return process.kill(pid, 0); } catch { return false; } };
      worker.task('hang', () => {
        if ([...readFileSync('notes', 'utf8').matchAll(/hang (\\d+)/g)].some(([, pid]) => isAlive(Number(pid)))) note('overlap');
        note('hang');
        return new Promise(() => {});
      }, { timeLimit: 100 });
      worker.task('neighbour', () => (note('neighbour'), until('finish')));`,
      { grace: 600_000 },
    );
    const neighbour = await app.disque.task('neighbour').enqueue(null, { maxAttempts: 1 });
    const hung = await app.disque.task('hang').enqueue(null, { maxAttempts: 2 });
    const command = app.start();
    await eventually(() => command.log.match(/has started/g)?.length === 2, 'a replacement has started');
    app.note('finish');
    await assert.rejects(hung.result(PATIENT), /JobAborted: the job exceeded its time limit/);
    await neighbour.result();
    assert.deepEqual(
      [app.pids('hang').map(isAlive), app.pids('overlap'), app.pids('neighbour').length],
      [[false, false], [], 1],
    );
  });

  test('a task that obeys its signal fails, and keeps its process', async (t) => {
    const app = await application(
      t,
      `
      worker.task('q', (_, { signal }) => (note('run'), sleep(600_000, 0, { signal }).catch(() => 'partial')), { timeLimit: 50 });`,
    );
    app.start();
    await assert.rejects((await app.disque.task('q').enqueue(null, { maxAttempts: 2 })).result(PATIENT), /time limit/);
    assert.deepEqual(app.pids('run'), Array(2).fill(app.pids('run')[0]));
  });

  const culprits = {
    exits: ['process.exit(0)', /ProcessDied: the process ended with status 0/],
    'leaves a rejection unhandled': ["Promise.reject(new Error('no'))", /ProcessDied: the process ended with status 1/],
    'blocks the event loop': ['for (;;);', /ProcessDied: .*blocked beyond the time limit/],
  };
  for (const [name, [code, error]] of Object.entries(culprits)) {
    test(`a task that ${name} is dead-lettered without its seven neighbours`, async (t) => {
      const app = await application(
        t,
        `
        worker.task('culprit', () => { ${code} }, { timeLimit: 50 });
        worker.task('neighbour', () => sleep(20, 'done'));`,
      );
      const neighbours = await app.disque.task('neighbour').enqueueMany(Array(7).fill(null), { maxAttempts: 1 });
      const culprit = await app.disque.task('culprit').enqueue(null, { maxAttempts: 1 });
      app.start();
      await assert.rejects(culprit.result(PATIENT), error);
      assert.deepEqual(await Promise.all(neighbours.map((handle) => handle.result(PATIENT))), Array(7).fill('done'));
    });
  }

  test('other jobs run while a suspect runs alone', async (t) => {
    const app = await application(
      t,
      `
      worker.task('long', () => (note('long'), until('finish')));
      worker.task('crash', () => process.exit(1));
      worker.task('pid', () => process.pid);`,
    );
    const long = await app.disque.task('long').enqueue();
    app.start();
    await eventually(() => app.pids('long').length === 1, 'it runs');
    await assert.rejects(
      (await app.disque.task('crash').enqueue(null, { maxAttempts: 2 })).result(PATIENT),
      /ended with status 1$/,
    );
    await eventually(() => app.pids('long').length === 2, 'it runs again');
    assert.equal(
      (await app.disque.show(long.id))['additional-deliveries'],
      1,
      'the culprit has killed only one process with other jobs',
    );
    process.kill(app.pids('long')[1], 'SIGKILL');
    await eventually(() => app.pids('long').length === 3, 'it runs alone');
    assert.notEqual(await (await app.disque.task('pid').enqueue()).result(), app.pids('long')[2]);
    app.note('finish');
    await long.result();
  });

  test('a process with a hung task works until its replacement is ready', async (t) => {
    const app = await application(
      t,
      `
      worker.onStart(() => (readFileSync('notes', 'utf8').includes('start') ? (note('start'), until('ready')) : note('start')));
      worker.task('hang', () => new Promise(() => {}), { timeLimit: 50 });
      worker.task('pid', () => process.pid);`,
    );
    const hung = await app.disque.task('hang').enqueue(null, { maxAttempts: 1 });
    app.start();
    await eventually(() => app.pids('start').length === 2, 'the replacement is starting');
    assert.equal(await (await app.disque.task('pid').enqueue()).result(), app.pids('start')[0]);
    app.note('ready');
    await assert.rejects(hung.result(), /time limit/);
  });

  test('a long task without a time limit causes a warning', async (t) => {
    const app = await application(
      t,
      `
      const { setTimeout } = globalThis;
      globalThis.setTimeout = (callback, ms, ...rest) => setTimeout(callback, ms === 300_000 ? 1 : ms, ...rest);
      worker.task('q', () => new Promise(() => {}));`,
    );
    const { id } = await app.disque.task('q').enqueue();
    const command = app.start();
    await eventually(() => command.log.includes(`job ${id} of q has run for 300 s`), 'it warns');
  });

  test('a task without a time limit cannot block its process for good', async (t) => {
    const app = await application(
      t,
      `
      worker.task('q', () => (note('blocks'), Atomics.wait(new Int32Array(new SharedArrayBuffer(4)), 0, 0)));`,
    );
    const handle = await app.disque.task('q').enqueue(null, { maxAttempts: 1 });
    const quicker = `
      const { setTimeout, setInterval } = globalThis;
      import { readFileSync } from 'node:fs';
      const isAlive = (pid) => { try { return process.kill(pid, 0); } catch { return false; } };
      // While no process is blocked, a silent one is only slow.
      const isBlocked = () => readFileSync('notes', 'utf8').match(/[0-9]+/g)?.map(Number).some(isAlive);
      globalThis.setTimeout = (callback, ms, ...rest) =>
        ms === 310_000 ? setInterval(() => isBlocked() && callback(), 2000) : setTimeout(callback, ms, ...rest);
      globalThis.setInterval = (callback, ms, ...rest) => setInterval(callback, ms === 10_000 ? 50 : ms, ...rest);`;
    app.startWith([`--import=data:text/javascript,${encodeURIComponent(quicker)}`]);
    await assert.rejects(handle.result(PATIENT), /ProcessDied: .*blocked for five minutes/);
  });

  test('a task that blocks the event loop keeps its lease', async (t) => {
    const app = await application(
      t,
      `
      worker.task('q', async (_, job) => {
        await until('block');
        while (!readFileSync('notes', 'utf8').includes('finish')) Atomics.wait(new Int32Array(new SharedArrayBuffer(4)), 0, 0, 10);
        await sleep(1);
        return [job.attempt, job.signal.aborted];
      });`,
    );
    const handle = await app.disque.task('q').enqueue(null, { lease: 10_000, maxAttempts: 1 });
    app.start();
    await eventually(async () => (await renewals(app.disque)) > 0, 'the lease is known');
    app.note('block');
    // The keeper renews once a second, so these renewals outlast the lease.
    for (let count = 2; count <= 13; count++)
      await eventually(async () => (await renewals(app.disque)) >= count, 'it is renewed');
    app.note('finish');
    assert.deepEqual(await handle.result(), [1, false]);
  });

  test('a task that blocks the event loop after an idle time keeps its lease', async (t) => {
    const app = await application(
      t,
      `
      worker.task('q', (blocks, job) => {
        while (blocks && !readFileSync('notes', 'utf8').includes('finish')) Atomics.wait(new Int32Array(new SharedArrayBuffer(4)), 0, 0, 10);
        return job.attempt;
      });`,
    );
    const fetches = async () => Number(/getjob:calls=(\d+)/.exec(await app.disque.command('INFO', 'commandstats'))[1]);
    app.start();
    await (await app.disque.task('q').enqueue(false)).result();
    const before = await fetches();
    await eventually(async () => (await fetches()) > before + 3, 'the keeper beats slowly');
    // The keeper would need four seconds or more to notice a block at that pace.
    const handle = await app.disque.task('q').enqueue(true, { lease: 3500, maxAttempts: 1 });
    await eventually(async () => (await renewals(app.disque)) >= 5, 'it is renewed');
    app.note('finish');
    assert.equal(await handle.result(), 1);
  });

  /** Blocks the event loop while a GETJOB waits, and resolves to a job that is delivered to that command. */
  async function deliverUnread(t, blockerOptions) {
    const app = await application(
      t,
      `
      const fetch = worker.disque.fetch.bind(worker.disque);
      worker.disque.fetch = (queues, options) => fetch(queues, { ...options, timeout: 30_000 });
      worker.task('blocker', async () => {
        await until('block');
        note('busy');
        while (!readFileSync('notes', 'utf8').includes('finish')) Atomics.wait(new Int32Array(new SharedArrayBuffer(4)), 0, 0, 10);
      }, ${JSON.stringify(blockerOptions)});
      worker.task('unread', () => 'done');`,
    );
    const blocker = await app.disque.task('blocker').enqueue();
    app.start();
    const isWaiting = async () =>
      (await blocker.status()).state === 'running' && (await infoNumber(app.disque, 'blocked_clients')) === 1;
    await eventually(isWaiting, 'the worker waits for another job');
    app.note('block');
    await eventually(() => app.pids('busy').length > 0, 'its loop is blocked');
    const unread = await app.disque.task('unread').enqueue(null, { maxAttempts: 1, lease: 600_000 });
    await blocker.cancel();
    return { app, unread };
  }

  test('a job that a blocked process has not read returns when the process is killed', async (t) => {
    const { unread } = await deliverUnread(t, { timeLimit: 5000 });
    assert.equal(await unread.result({ timeout: 60_000 }), 'done');
  });

  test('a job that a blocked process has not read keeps its lease', async (t) => {
    const { app, unread } = await deliverUnread(t, {});
    let before = Infinity;
    await eventually(
      async () => before < (before = (await app.disque.show(unread.id))['next-requeue-within']),
      'it is renewed',
    );
    app.note('finish');
    assert.equal(await unread.result(), 'done');
  });

  test('a handler that kills its process uses up its attempts too', async (t) => {
    const app = await application(t, `worker.handle('q', () => process.exit(1));`);
    app.start();
    await assert.rejects(app.disque.call('q', 'x', { maxDeliveries: 2, ...PATIENT }), { reason: 'dead' });
  });

  test('a task that kills its process uses up its attempts also if the worker may not use SHOW', async (t) => {
    const { address, disque } = await single(t);
    await disque.command('ACL', 'SETUSER', 'worker', 'on', '>secret', '~*', '+@consume', '+@connection');
    const app = await application(
      t,
      `worker.task('q', () => process.exit(1));`,
      {},
      { address: `disque://worker:secret@${address}`, disque },
    );
    app.start();
    await assert.rejects((await disque.task('q').enqueue(null, { maxAttempts: 1 })).result(PATIENT), /ProcessDied/);
  });

  test('the jobs of a killed process return at once, except one that runs at most once', async (t) => {
    const app = await application(t, `worker.task('q', () => (note('run'), until('finish')));`);
    const task = app.disque.task('q');
    const [retried, unretried] = [
      await task.enqueue(null, { maxAttempts: 1, lease: 600_000 }),
      await task.enqueue(null, { lease: 0 }),
    ];
    app.start();
    await eventually(() => app.pids('run').length === 2, 'both run');
    process.kill(app.pids('run')[0], 'SIGKILL');
    await assert.rejects(unretried.result(), /ProcessDied/);
    app.note('finish');
    await retried.result();
    assert.equal(app.pids('run').length, 3);
  });

  test('a process is replaced and its job returns while the only named node is down', async (t) => {
    const nodes = await cluster(t, 3);
    const servers = { address: nodes[0].address, disque: client(t, nodes[1].address) };
    const app = await application(t, `worker.task('q', () => (note('run'), until('finish')));`, {}, servers);
    const handle = await app.disque.task('q').enqueue(null, { lease: 600_000 });
    app.start();
    await eventually(() => app.pids('run').length === 1, 'it runs');
    await nodes[0].kill();
    process.kill(app.pids('run')[0], 'SIGKILL');
    app.note('finish');
    await handle.result({ timeout: 60_000 });
  });

  for (const [option, value, expected] of [
    ['--max-tasks', '2', [2, 2]],
    ['--max-memory', '1mb', [1, 1, 1, 1]],
  ]) {
    test(`${option} replaces processes, each of which runs the hooks`, async (t) => {
      const app = await application(
        t,
        `
        worker.onStart(() => note('start')).onStop(() => note('stop')).task('q', () => process.pid);`,
      );
      const handles = await app.disque.task('q').enqueueMany(Array(4).fill(null));
      const command = app.start(option, value, '--concurrency', '1');
      const pids = await Promise.all(handles.map((handle) => handle.result(PATIENT)));
      assert.deepEqual(
        [...new Set(pids)].map((pid) => pids.filter((other) => other === pid).length),
        expected,
      );
      command.child.kill();
      assert.equal(await command.status, 0);
      assert.deepEqual(app.pids('stop').sort(), app.pids('start').sort());
      assert.ok(pids.every((pid) => app.pids('stop').includes(pid)));
    });
  }

  test('SIGTERM lets the jobs of all processes finish', async (t) => {
    const app = await application(
      t,
      `
      worker.task('q', () => (note('run'), until('finish')));
      worker.task('other', () => note('other'));`,
    );
    await app.disque.task('other').enqueue();
    const handles = await app.disque.task('q').enqueueMany([1, 2]);
    const command = app.start('--processes', '2', '--concurrency', '1', '--exclude', 'other');
    await eventually(() => new Set(app.pids('run')).size === 2, 'each process has a job');
    command.child.kill();
    app.note('finish');
    assert.equal(await command.status, 0);
    await Promise.all(handles.map((handle) => handle.result()));
    assert.deepEqual([app.pids('run').map(isAlive), app.pids('other')], [[false, false], []]);
  });

  test('a process stops when its supervisor is killed', async (t) => {
    const app = await application(
      t,
      `worker.onStart(() => note('start')).onStop(() => note('stop')).task('q', () => {});`,
    );
    const command = app.start();
    await eventually(() => app.pids('start').length === 1, 'it has started');
    command.child.kill('SIGKILL');
    await eventually(() => app.pids('stop').length === 1, 'it has stopped');
  });

  test('--reload runs changed code, also after a syntax error', async (t) => {
    const app = await application(t, `worker.task('q', () => 'old');`);
    const command = app.start('--reload');
    const result = async () => (await app.disque.task('q').enqueue()).result(PATIENT);
    assert.equal(await result(), 'old');
    app.write('worker.task(');
    await eventually(() => command.log.includes('waiting for a change'), 'the error is found');
    app.write(`worker.task('q', () => 'new');`);
    await eventually(async () => (await result()) === 'new', 'the new code runs');
  });

  test('a mistake in the arguments or the application ends the command', async (t) => {
    const app = await application(t, '');
    const mistakes = [
      ["worker.task('q', () => {});", ['--processes', '0'], 2, /--processes must be a positive/],
      ["worker.task('q', () => {});", ['--max-memory', '500'], 2, /such as 500mb/],
      ["worker.task('q', () => {});", ['--only', 'p'], 1, /no task or handler for 'p'/],
      ["worker.task('q', () => {}); await worker.run();", [], 1, /do not call run/],
      ["worker.schedule(worker.task('q', () => {}), { cron: 'daily' });", [], 1, /in the schedule/],
      ['export const second = new Worker();', [], 1, /several workers/],
    ];
    for (const [code, args, status, message] of mistakes) {
      app.write(code);
      const command = app.start(...args);
      assert.equal(await command.status, status);
      assert.match(command.log, message);
    }
  });
});
