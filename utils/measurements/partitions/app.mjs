// The application of the Node.js workers, like app.py.

import { openSync, writeSync } from 'node:fs';
import { setTimeout as sleep } from 'node:timers/promises';

import { Worker } from 'disque-client';

/** @typedef {{ order: number, seconds?: number }} Work */

export const worker = new Worker(process.env.NODES, { concurrency: Number(process.env.SLOTS), grace: 1000 });
const runs = openSync(String(process.env.RUNS), 'a');

/** @type {(work: Work, customer: string | undefined, attempt: number) => Promise<void> | undefined} */
function run({ order, seconds }, customer, attempt) {
  writeSync(runs, `${Date.now() / 1000} ${customer} ${order} ${attempt}\n`);
  return seconds ? sleep(1000 * seconds) : undefined;
}

worker.task('sync', (/** @type {Work} */ work, job) => run(work, job.partition, job.attempt), {
  partitioned: true,
  lease: 5000,
});
worker.task('busy', (/** @type {Work} */ work) => run(work, 'busy', 1));
