import assert from 'node:assert/strict';
import { spawn } from 'node:child_process';
import { once } from 'node:events';
import { mkdtempSync, readFileSync, rmSync, writeFileSync } from 'node:fs';
import { tmpdir } from 'node:os';
import { join } from 'node:path';
import { test } from 'node:test';

import { Disque, GiveUp, Refused, TryAgain, Worker } from '../src/index.js';
import { cluster, eventually, members, renewals, start } from './servers.js';

const isEmpty = async (disque) => String(await disque.command('INFO', 'jobs')).includes('registered_jobs:0');

async function open(t, options) {
  const server = await start(t);
  const disque = new Disque(server.address);
  t.after(() => disque.close());
  const worker = new Worker(server.address, options);
  const errors = [];
  worker.on('error', (error) => errors.push(error));
  return { disque, worker, errors };
}

test('what a handler does decides about the job', async (t) => {
  const { disque, worker, errors } = await open(t);
  const seen = {};
  let entered = 0;
  worker.around(async (job, next) => {
    entered++;
    await next();
  });
  worker.handle(['fine', 'fails-once', 'again', 'hopeless'], async (job) => {
    seen[job.queue] = (seen[job.queue] ?? 0) + 1;
    if (job.queue === 'fails-once' && job.attempt === 1) throw new Error('no');
    if (job.queue === 'again' && job.attempt < 3) throw new TryAgain('', { delay: 50 });
    if (job.queue === 'hopeless') throw new GiveUp('no such address');
  });
  for (const queue of ['fine', 'fails-once', 'again']) await disque.add(queue, 'x');
  const run = worker.run();
  await eventually(() => isEmpty(disque), 'all is done');
  await disque.add('hopeless', 'x');
  await eventually(() => seen.hopeless, 'it was tried');
  worker.stop();
  await run;
  assert.deepEqual(seen, { fine: 1, 'fails-once': 2, again: 3, hopeless: 1 });
  assert.deepEqual([entered, errors.map((error) => error.message)], [7, ['no', 'no such address']]);
});

test('the worker of the manual works', async (t) => {
  const server = await start(t);
  const manual = process.env.DISQUE_MANUAL ?? new URL('../../../docs/guides', import.meta.url).pathname;
  const [, program] = readFileSync(join(manual, 'workers.md'), 'utf8').match(/^```javascript\n(.*?)^```$/ms);
  const directory = mkdtempSync(join(tmpdir(), 'disque-manual-'));
  t.after(() => rmSync(directory, { recursive: true }));
  const mail = `let calls = 0;
    export const mailServerIsBusy = () => ++calls === 1;
    export const sendMail = (mail) => console.log('sent to', mail.to);`;
  writeFileSync(join(directory, 'mail.mjs'), mail);
  const changed = program
    .replace('queue-1:7711,queue-2:7711,queue-3:7711', server.address)
    .replace("'disque-client'", JSON.stringify(new URL('../src/index.js', import.meta.url).href))
    .replace('60_000', '100');
  writeFileSync(join(directory, 'tasks.mjs'), changed);
  const disque = new Disque(server.address);
  t.after(() => disque.close());
  await disque.add('emails', { to: 'alice' });
  await disque.add('emails', { text: 'to nobody' });
  const child = spawn(process.execPath, [join(directory, 'tasks.mjs')], { stdio: ['ignore', 'pipe', 'inherit'] });
  t.after(() => child.kill('SIGKILL'));
  let said = '';
  child.stdout.on('data', (data) => (said += data));
  await eventually(async () => (await disque.command('QLEN', 'emails.dead')) === 1, 'one is given up');
  await eventually(() => said.includes('sent to alice'), 'one is sent');
  child.kill('SIGTERM');
  assert.deepEqual(await once(child, 'exit'), [0, null]);
});

test('a long job keeps its lease', async (t) => {
  const { disque, worker } = await open(t);
  const runs = [];
  worker.handle('q', async (job) => {
    runs.push(job.attempt);
    // After a stall, a redelivery could cross a renewal and make its token stale.
    await disque.command('PAUSE', 'q', 'out');
    await eventually(async () => (await renewals(disque)) >= 6, 'it is renewed');
  });
  await disque.add('q', 'x', { retry: 1000 });
  const stop = new AbortController();
  const run = worker.run({ signal: stop.signal });
  await eventually(async () => runs.length > 0 && (await isEmpty(disque)), 'it is done');
  stop.abort();
  await run;
  assert.deepEqual(runs, [1]);
});

test('what is not done in time is given back', async (t) => {
  const { disque, worker } = await open(t, { grace: 100 });
  let letGo;
  const begun = new Promise((resolve) => {
    worker.handle('q', () => {
      resolve();
      return new Promise((end) => (letGo = end));
    });
  });
  await disque.add('q', 'x', { retry: 600_000 });
  const run = worker.run();
  await begun;
  worker.stop();
  await run;
  const [job] = await disque.fetch('q');
  assert.deepEqual([job.nacks, job.attempt], [0, 1]);
  letGo();
});

test('a wrong password ends it', async (t) => {
  const locked = await start(t, '--requirepass', 'sekret');
  await assert.rejects(new Worker(locked.address).handle('q', () => {}).run(), Refused);
});

test('the first example of the README works', async (t) => {
  const server = await start(t);
  const readme = readFileSync(new URL('../README.md', import.meta.url), 'utf8');
  const example = readme.split('```javascript\n')[1].split('```')[0];
  const index = new URL('../src/index.js', import.meta.url).href;
  const code = example.replaceAll('7711', server.port).replace("'disque-client'", `'${index}'`);
  const child = spawn(process.execPath, ['--input-type=module', '--eval', code], { stdio: ['ignore', 'pipe', 'inherit'] });
  let output = '';
  child.stdout.on('data', (text) => (output += text));
  await eventually(() => output.includes('bob'), 'both jobs are done');
  child.kill('SIGTERM');
  const [status] = await once(child, 'exit');
  assert.match(output, /^sending .*alice.*\nsending .*bob/);
  assert.equal(status, 0);
});

test('no job is lost while nodes are killed', async (t) => {
  const count = Number(process.env.DISQUE_TEST_JOBS ?? 10_000);
  const nodes = await cluster(t, 3, '--appendonly', 'yes', '--appendfsync', 'no');
  const addresses = nodes.map((node) => node.address);
  const runs = new Map();
  const worker = new Worker(addresses, { concurrency: 8 });
  worker.on('error', () => {});
  worker.handle('q', (job) => runs.set(job.id, (runs.get(job.id) ?? 0) + 1));
  const run = worker.run();
  const disque = new Disque(addresses);
  const confirmed = [];
  let [unknown, producing, kills] = [0, 4, 0];
  const produce = async () => {
    for (let n = 0; n < count / 4; n++) {
      await disque.add('q', String(n), { retry: 2000, replicate: 2 }).then((id) => confirmed.push(id), () => unknown++);
    }
    producing--;
  };
  const producers = Promise.all(Array.from({ length: 4 }, produce));
  const adds = async (more) => {
    for (const target = confirmed.length + more; confirmed.length < target && producing > 0; ) {
      const before = confirmed.length + unknown;
      await eventually(() => confirmed.length + unknown > before || producing === 0, 'an add ends');
    }
  };
  while (producing > 0) {
    const node = nodes[kills++ % 3];
    await adds(count / 8);
    await node.kill();
    await adds(count / 50);
    await node.start();
    await members(nodes);
  }
  await producers;
  for (const id of confirmed) await eventually(() => runs.has(id), 'every confirmed job is done');
  worker.stop();
  await run;
  disque.close();
  const twice = [...runs.values()].filter((times) => times > 1).length;
  t.diagnostic(`${confirmed.length} confirmed, ${unknown} uncertain, ${kills} kills, ${twice} done twice`);
  assert.ok(confirmed.length > count * 0.9);
  // A node that was killed cannot tell what it had delivered since the last sync, so the copies deliver it once more.
  assert.ok(twice < Math.max(50, count / 20), `${twice} done twice`);
});
