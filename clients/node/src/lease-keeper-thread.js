// The thread of the lease keeper. It connects to the cluster only when the main thread's event loop is blocked.

'use strict';

const { writeSync } = require('node:fs');
const { workerData } = require('node:worker_threads');

const { CLUSTER } = require('./internal.js');
const { BEAT, JobTable } = require('./lease-keeper.js');
const { connectionName, findLeasedJobs } = require('./leased-jobs.js');
const { connect } = require('./portable.js');
const { sleep } = require('./timing.js');

/** The event loop counts as blocked after this time without a beat. It is also the time between renewals. */
const BLOCKED = 1000;
/** A job without a time limit is kept for this long. An endless loop must not hold jobs forever. */
const LONGEST_BLOCK = 300_000;
/** After this time the keeper searches once for jobs that were delivered to the process and not read. */
const SEARCH_AFTER = 5000;

const table = new JobTable(workerData.memory);

/**
 * @param {import('./client.js').Disque} disque
 * @param {number} row
 */
async function renew(disque, row) {
  const [id, token, sentAt] = [table.id(row), table.tokens[row], Date.now()];
  const lease = await disque.working(id, { token });
  if (table.id(row) === id) table.leaseEnds[row] = sentAt + lease;
}

/** Renews leases until the next beat. The main thread reports a lost lease or an outage when it runs again. @param {number} beat */
async function keepLeases(beat) {
  const disque = connect(workerData.connection, workerData.known);
  disque[CLUSTER].setName(connectionName(process.pid));
  const since = Date.now();
  /** @type {string[]} */
  let unread = [];
  let search;
  let hasWarned = false;
  // It connects before it looks at the jobs, since a WORKING that followed a job's NACK would take the job out of its queue.
  while (await disque.command('HELLO').catch(() => {}).then(() => Atomics.load(table.beats, 0) === beat)) {
    const held = [...table.tokens.keys()].filter((row) => table.tokens[row] !== 0);
    const kept = held.filter((row) => Date.now() < (table.deadlines[row] || since + LONGEST_BLOCK));
    if (kept.length < held.length && !hasWarned) {
      hasWarned = true;
      // The console of a thread writes through the main thread.
      writeSync(2, `disque-client: a task blocks the event loop of process ${process.pid} for too long\n`);
    }
    if (Date.now() - since > SEARCH_AFTER && kept.length > 0) {
      const known = new Set(held.map((row) => table.id(row)));
      search ??= findLeasedJobs(disque[CLUSTER], process.pid).then((ids) => (unread = ids.filter((id) => !known.has(id))));
    }
    const renewals = [...kept.map((row) => renew(disque, row)), ...(kept.length > 0 ? unread : []).map((id) => disque.working(id))];
    await Promise.allSettled([...renewals, sleep(BLOCKED)]);
  }
  disque.close();
}

async function main() {
  for (let beat, since = 0; ; await sleep(BEAT)) {
    const latest = Atomics.load(table.beats, 0);
    if (latest !== beat) [beat, since] = [latest, performance.now()];
    else if (performance.now() - since >= BLOCKED) await keepLeases(beat);
  }
}

main();
