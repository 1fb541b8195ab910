// The application of the Node.js workers, like app.py.

import { openSync, writeSync } from 'node:fs';

import { Worker } from 'disque-client';

export const worker = new Worker(process.env.NODES);
const runs = openSync(String(process.env.RUNS), 'a');

worker.task(
  'sync',
  (/** @type {{ order: number }} */ { order }, job) =>
    void writeSync(runs, `${Date.now() / 1000} ${job.partition} ${order} ${job.attempt}\n`),
  { partitioned: true, lease: 5000 },
);
