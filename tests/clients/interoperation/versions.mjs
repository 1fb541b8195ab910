// The Node.js program of test_versions.py, which describes it.

import { appendFileSync, existsSync, readFileSync, writeFileSync } from 'node:fs';
import { createInterface } from 'node:readline';
import { setTimeout as sleep } from 'node:timers/promises';

const { TryAgain, Worker } = await import(`${process.env.DISQUE_NODE_PACKAGE}/src/index.mjs`);
const [role, url] = process.argv.slice(2);
const worker = new Worker(url);

async function run(key, job) {
  appendFileSync('events', `start ${key}\n`);
  const version = readFileSync(`version-${key}`, 'utf8');
  await sleep(10);
  for (; existsSync('hold'); await sleep(10)) writeFileSync(`held-${key}`, '');
  const fails = version % 5 === 0 && job.failures === 0;
  if (!fails) appendFileSync('events', `indexed ${key} ${version}\n`);
  appendFileSync('events', `end ${key}\n`);
  if (fails) throw new TryAgain('the index is busy');
}

const reindex = worker.task('reindex', run, { maxAttempts: 0, backoff: 10, lease: 2000 });

if (role === 'work') {
  await worker.run();
} else {
  for await (const key of createInterface(process.stdin))
    console.log(await reindex.enqueue(key, { key, rerun: role === 'rerun' }).then(() => 'ok', String));
}
