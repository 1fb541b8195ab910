// The thread of the lease keeper. It connects to the cluster only when the main thread's event loop is blocked.

'use strict';

const { writeSync } = require('node:fs');
const { workerData } = require('node:worker_threads');

const { BEAT, JobTable } = require('./lease-keeper.js');
const { sleep } = require('./timing.js');

/** The event loop counts as blocked after this time without a beat. It is also the time between renewals. */
const BLOCKED = 1000;
/** A job without a time limit is kept for this long. An endless loop must not hold jobs forever. */
const LONGEST_BLOCK = 300_000;

const table = new JobTable(workerData.memory);
/** @type {import('./client.js').Disque | undefined} */
let disque;

/** @param {number} row */
async function renew(row) {
  const { Disque } = require('./client.js');
  disque ??= new Disque(workerData.connection.nodes, workerData.connection.options);
  // The connection is opened first. A WORKING that followed the job's NACK would take the job out of its queue.
  await disque.command('PING');
  const [id, token, sentAt] = [table.id(row), table.tokens[row], Date.now()];
  if (token === 0) return;
  const lease = await disque.working(id, { token });
  if (table.id(row) === id) table.leaseEnds[row] = sentAt + lease;
}

/** Renews leases until the next beat. @param {number} beat */
async function keepLeases(beat) {
  const giveUpAt = Date.now() + LONGEST_BLOCK;
  let hasWarned = false;
  while (Atomics.load(table.beats, 0) === beat) {
    const held = [...table.tokens.keys()].filter((row) => table.tokens[row] !== 0);
    const kept = held.filter((row) => Date.now() < (table.deadlines[row] || giveUpAt));
    if (kept.length < held.length && !hasWarned) {
      hasWarned = true;
      // The console of a thread writes through the main thread.
      writeSync(2, `disque-client: a task blocks the event loop of process ${process.pid} for too long\n`);
    }
    // The main thread reports a lost lease or an outage when it runs again.
    await Promise.all([...kept.map((row) => renew(row).catch(() => {})), sleep(BLOCKED)]);
  }
  disque?.close();
  disque = undefined;
}

async function main() {
  for (let beat, since = 0; ; await sleep(BEAT)) {
    const latest = Atomics.load(table.beats, 0);
    if (latest !== beat) [beat, since] = [latest, performance.now()];
    else if (performance.now() - since >= BLOCKED) await keepLeases(beat);
  }
}

main();
