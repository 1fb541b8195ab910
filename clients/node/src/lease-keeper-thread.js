// The thread of the lease keeper. It acts, and connects to the cluster, only while the main thread's event loop is blocked.

'use strict';

const { writeSync } = require('node:fs');
const { parentPort, workerData } = require('node:worker_threads');

const { CLUSTER } = require('./internal.js');
const { JobTable, sharedNow } = require('./job-table.js');
const { RULES } = require('./lease-keeper.js');
const { findLeasedJobs } = require('./leased-jobs.js');
const { connect } = require('./portable.js');
const { killOwnGroup } = require('./processes/descendants.js');
const { KEEPER_FD } = require('./processes/protocol.js');
const { sleep } = require('./timing.js');

const { BEAT, IDLE_BEAT, BLOCKED, RENEWAL, LONGEST_BLOCK, OVERDUE } = RULES;
/** After this time the keeper searches once for jobs that were delivered to the process and not read. */
const SEARCH_AFTER = 5000;

const table = new JobTable(workerData.memory);

/** One period in which the event loop is blocked. */
class Block {
  #beat;
  #since;
  /** Whether the job that blocks may still do so. Leases are renewed only then. */
  #isAllowed = true;
  /** @type {number | undefined} When the supervisor was found to be gone. */
  #orphanedAt;

  /**
   * @param {number} beat The last one.
   * @param {number} since
   */
  constructor(beat, since) {
    this.#beat = beat;
    this.#since = since;
  }

  get #lasts() {
    return Atomics.load(table.beats, 0) === this.#beat;
  }

  get #duration() {
    return sharedNow() - this.#since;
  }

  /** Resolves when the event loop runs again. */
  async watch() {
    Atomics.add(table.blocks, 0, 1);
    if (workerData.connection) this.#keepLeases();
    // The block may have begun a beat before it was noticed, and may end a beat after the last check.
    for (let credited = -2 * BEAT; this.#lasts; await sleep(BEAT)) {
      const [rows, duration] = [table.rows(), this.#duration];
      const blocker = rows.find((row) => table.serials[row] === Atomics.load(table.running, 0));
      if (blocker !== undefined) for (const row of rows) if (row !== blocker) table.credits[row] += duration - credited;
      credited = duration;
      this.#judge(blocker === undefined ? rows : [blocker]);
    }
  }

  /** @param {number[]} candidates The rows of the jobs that may be the cause. */
  #judge(candidates) {
    const timesLeft = candidates.map((row) => table.timeLeft(row));
    const isWithinLimit = timesLeft.some((left) => left !== Infinity && left > -OVERDUE);
    const isAllowed =
      isWithinLimit ||
      this.#duration < (timesLeft.includes(Infinity) ? LONGEST_BLOCK : OVERDUE) ||
      candidates.length === 0;
    // The console of a thread writes through the main thread.
    if (this.#isAllowed && !isAllowed)
      writeSync(2, `disque-client: a task blocks the event loop of process ${process.pid} for too long\n`);
    this.#isAllowed = isAllowed;
    if (!workerData.supervision) return;
    const isOverdue = !isAllowed && !timesLeft.includes(Infinity);
    const jobs = candidates.map((row) => ({ id: table.id(row), isInHook: table.pastHooks[row] === 0 }));
    this.#report(isOverdue ? { type: 'overdue', jobs } : { type: 'blocked', isWithinLimit });
  }

  /** Without its supervisor, a blocked process could never be stopped. @param {import('./processes/link.js').Report} report */
  #report(report) {
    try {
      writeSync(KEEPER_FD, `${JSON.stringify(report)}\n`);
    } catch (error) {
      if (/** @type {NodeJS.ErrnoException} */ (error).code === 'EAGAIN') return;
      this.#orphanedAt ??= sharedNow();
      if (!this.#isAllowed || sharedNow() - this.#orphanedAt > workerData.supervision.grace) killOwnGroup();
    }
  }

  /** The main thread reports a lost lease or an outage when it runs again. */
  async #keepLeases() {
    const disque = connect(workerData.connection, workerData.known);
    disque[CLUSTER].setName(workerData.name);
    /** @type {string[]} */
    let unread = [];
    let search;
    // It connects before it looks at the jobs, since a WORKING that followed a job's NACK would take the job out of its queue.
    while (
      await disque
        .command('HELLO')
        .catch(() => {})
        .then(() => this.#lasts)
    ) {
      const rows = table.rows();
      // A supervisor gives the jobs back when it ends the process. Without one, the jobs that are within their limits go on later.
      const isKept = (/** @type {number} */ row) =>
        this.#isAllowed || (table.timeLeft(row) > 0 && this.#duration < LONGEST_BLOCK);
      const kept = rows.filter((row) => table.tokens[row] !== 0 && isKept(row));
      if (this.#duration > SEARCH_AFTER && kept.length > 0) {
        const known = new Set(rows.map((row) => table.id(row)));
        search ??= findLeasedJobs(disque[CLUSTER], workerData.name).then(
          (ids) => (unread = ids.filter((id) => !known.has(id))),
        );
      }
      const renewals = [
        ...kept.map((row) => renew(disque, row)),
        ...(kept.length > 0 ? unread : []).map((id) => disque.working(id)),
      ];
      const leases = await Promise.all(renewals.map((renewal) => renewal.catch(() => 0)));
      await sleep(Math.min(RENEWAL, ...leases.map((lease) => lease / 3 || RENEWAL)));
    }
    disque.close();
  }
}

/**
 * Resolves to the length of the lease.
 *
 * @param {import('./client.js').Disque} disque
 * @param {number} row
 */
async function renew(disque, row) {
  const [id, token, sentAt] = [table.id(row), table.tokens[row], sharedNow()];
  const lease = await disque.working(id, { token });
  if (table.id(row) === id) table.leaseEnds[row] = sentAt + lease;
  return lease;
}

const period = () => (Atomics.load(table.isIdle, 0) === 1 ? IDLE_BEAT : BEAT);

async function main() {
  // A message says that the period has changed.
  let changed = new AbortController();
  parentPort?.on('message', () => {
    changed.abort();
    changed = new AbortController();
  });
  for (let beat, since = 0, checks = 0; ; await sleep(period(), changed.signal)) {
    const latest = Atomics.load(table.beats, 0);
    if (latest !== beat) [beat, since, checks] = [latest, sharedNow(), 0];
    // The first check may come late because the whole process was suspended.
    else if (++checks > 1 && sharedNow() - since >= BLOCKED * period()) await new Block(beat, since).watch();
  }
}

main();
