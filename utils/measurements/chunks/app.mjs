// The application of the Node.js workers, like app.py.

import { openSync, writeSync } from 'node:fs';
import { setTimeout as sleep } from 'node:timers/promises';

import { Worker } from 'disque-client';

/** @typedef {{ id: number, text: string }} Doc */

export const worker = new Worker(process.env.NODES, { timeLimit: 60_000 });
const [chunk, callTime] = [Number(process.env.CHUNK), Number(process.env.CALL_MS)];
const calls = openSync('calls', 'a');

/** @param {Doc[]} docs */
async function chunked(docs) {
  writeSync(calls, `${docs.length}\n`);
  if (callTime) await sleep(callTime);
  return docs.map(({ id }) => id);
}

if (chunk) worker.task('index', chunked, { chunk, chunkWait: 200 });
else worker.task('index', (/** @type {Doc} */ { id }) => (callTime ? sleep(callTime, id) : id));
