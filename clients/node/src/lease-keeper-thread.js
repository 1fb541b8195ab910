// The thread of the lease keeper. It acts, and connects to the cluster, only while the main thread's event loop is blocked.

'use strict';

const { writeSync } = require('node:fs');
const { runInThisContext } = require('node:vm');
const { workerData } = require('node:worker_threads');

const { CLUSTER } = require('./internal.js');
const { JobTable, sharedNow } = require('./job-table.js');
const { WATCH } = require('./lease-keeper-watch.js');
const { findLeasedJobs } = require('./leased-jobs.js');
const { connect } = require('./portable.js');
const { killOwnGroup } = require('./processes/descendants.js');
const { KEEPER_FD } = require('./processes/protocol.js');

/**
 * @typedef {import('./lease-keeper-watch.js').Block} Block
 * @typedef {import('./lease-keeper-watch.js').Verdict} Verdict
 */

/** After this time the keeper searches once for jobs that were delivered to the process and not read. */
const SEARCH_AFTER = 5000;

const table = new JobTable(workerData.memory);

/** Returns the function that tells the supervisor of one block. Without a supervisor, a blocked process could never be stopped. */
function reporter() {
  /** @type {number | undefined} When the supervisor was found to be gone. */
  let orphanedAt;
  return (/** @type {Verdict} */ { candidates, isAllowed, isWithinLimit, isOverdue }) => {
    const jobs = candidates.map(({ row, id }) => ({ id, isInHook: table.pastHooks[row] === 0 }));
    /** @type {import('./processes/link.js').Report} */
    const report = isOverdue ? { type: 'overdue', jobs } : { type: 'blocked', isWithinLimit };
    try {
      writeSync(KEEPER_FD, `${JSON.stringify(report)}\n`);
    } catch (error) {
      if (/** @type {NodeJS.ErrnoException} */ (error).code === 'EAGAIN') return;
      orphanedAt ??= sharedNow();
      if (!isAllowed || sharedNow() - orphanedAt > workerData.supervision.grace) killOwnGroup();
    }
  };
}

/** The main thread reports a lost lease or an outage when it runs again. @param {Block} block */
async function keepLeases(block) {
  const disque = connect(workerData.connection, workerData.known);
  disque[CLUSTER].setName(workerData.name);
  /** @param {{ row: number, id: string, token: number }} job */
  const renew = async (job) => {
    const sentAt = sharedNow();
    const lease = await disque.working(job.id, { token: job.token });
    block.setLeaseEnd(job, sentAt + lease);
    return lease;
  };
  /** @type {string[]} */
  let unread = [];
  let search;
  // It connects before it looks at the jobs, since a WORKING that followed a job's NACK would take the job out of its queue.
  while (await disque.command('HELLO').then(block.lasts, block.lasts)) {
    const jobs = block.jobs();
    const kept = jobs.filter(({ isKept }) => isKept);
    if (block.duration() > SEARCH_AFTER && kept.length > 0) {
      const known = new Set(jobs.map(({ id }) => id));
      search ??= findLeasedJobs(disque[CLUSTER], workerData.name).then(
        (ids) => (unread = ids.filter((id) => !known.has(id))),
      );
    }
    const renewals = [...kept.map(renew), ...(kept.length > 0 ? unread : []).map((id) => disque.working(id))];
    await block.pause(await Promise.all(renewals.map((renewal) => renewal.catch(() => 0))));
  }
  disque.close();
}

/** @type {import('./lease-keeper-watch.js').Watch} */
const watch = runInThisContext(WATCH);
watch(table, (block) => {
  if (workerData.connection) keepLeases(block);
  return workerData.supervision && reporter();
});
