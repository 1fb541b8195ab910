// Looks after a worker's jobs from a thread while the event loop is blocked, as it is during a long computation. The thread renews
// their leases, and judges the block by the time limit of the job that causes it. See lease-keeper-thread.js for that side.

'use strict';

const { existsSync } = require('node:fs');
const { performance } = require('node:perf_hooks');
const { promiseHooks } = require('node:v8');
const { Worker: Thread } = require('node:worker_threads');

const { JobTable, ROWS, sharedNow } = require('./job-table.js');
const { startBundledThread } = require('./lease-keeper-bundled.js');
const { BEAT, IDLE_BEAT } = require('./lease-keeper-watch.js');
const { CONNECTION_NAME } = require('./leased-jobs.js');
const { warnOnce } = require('./options.js');
const { knownNodes } = require('./portable.js');
const { Subprocesses } = require('./processes/descendants.js');

/** The worker beats slowly after so many beats without a job. */
const QUIET_BEATS = 4;
/** The most rows for the jobs of chunks. */
const MAX_CHUNK_ROWS = 65_536;
const MAX_SERIAL = 2 ** 31 - 1;

class LeaseKeeper {
  #connection;
  #cluster;
  #table = new JobTable();
  #freeRows = Array.from({ length: ROWS }, (_, row) => row);
  /** @type {WeakMap<object, number>} A Map would keep finished jobs in memory, as slots.js explains. */
  #rows = new WeakMap();
  #serial = 0;
  #periodChanges = 0;
  /** @type {{ threadFile: string, grace: number } | undefined} */
  #supervision;
  /** @type {Thread | undefined} */
  #thread;
  /** @type {NodeJS.Timeout | undefined} Is set from the first job on. */
  #beats;
  /** @type {Function | undefined} */
  #stopTracking;
  /** @type {Subprocesses | undefined} */
  #subprocesses;

  /**
   * @param {import('./portable.js').Connection | undefined} connection
   * @param {import('./cluster.js').Cluster} cluster The worker's client.
   */
  constructor(connection, cluster) {
    this.#connection = connection;
    this.#cluster = cluster;
  }

  /** Returns a function that tells whether the event loop may have been blocked since this call. */
  watchForBlock() {
    const { blocks, isIdle } = this.#table;
    const [before, changes, { active }] = [
      Atomics.load(blocks, 0),
      this.#periodChanges,
      performance.eventLoopUtilization(),
    ];
    // Between slow beats the thread misses short blocks, so any busy time counts as one.
    const wasIdle = () => isIdle[0] === 1 || this.#periodChanges !== changes;
    return () =>
      Atomics.load(blocks, 0) !== before ||
      (wasIdle() && performance.eventLoopUtilization().active - active > 2 * BEAT);
  }

  /** Makes room for so many jobs of chunks. It must come before the first job, and before `trackJobs`. @param {number} jobs */
  reserve(jobs) {
    const rows = ROWS + Math.min(Math.ceil(jobs), MAX_CHUNK_ROWS);
    if (rows <= this.#table.serials.length) return;
    [this.#table, this.#rows, this.#subprocesses] = [new JobTable(rows), new WeakMap(), undefined];
    this.#freeRows = Array.from({ length: rows }, (_, row) => row);
  }

  /** Makes the thread report to the supervisor, which also provides its program. @param {{ threadFile: string, grace: number }} supervision */
  supervise(supervision) {
    this.#supervision = supervision;
  }

  /**
   * Keeps track of which job's code runs, also after an `await`: each promise is marked with the job that has made it. Code in
   * the callback of a timer or an event stays unknown. Unlike an AsyncLocalStorage, the table can be read by the thread.
   */
  trackJobs() {
    const { running } = this.#table;
    if (this.#supervision) this.#subprocesses ??= new Subprocesses(() => running[0]);
    const mark = Symbol('job');
    this.#stopTracking ??= promiseHooks.createHook({
      init: (/** @type {any} */ promise) => running[0] !== 0 && (promise[mark] = running[0]),
      before: (/** @type {any} */ promise) => (running[0] = promise[mark] ?? 0),
      after: () => (running[0] = 0),
    });
  }

  /**
   * Adds a job, or updates its token.
   *
   * @param {{ id: string, token: number }} job
   */
  keep(job) {
    if (!this.#beats) this.#thread = this.#start();
    if (!this.#beats || this.#table.isIdle[0] === 1) this.#beatEvery(BEAT);
    const known = this.#rows.get(job);
    const row = known ?? this.#freeRows.pop();
    if (row === undefined) return;
    this.#rows.set(job, row);
    if (known === undefined) this.#table.fill(row, job.id, (this.#serial = (this.#serial % MAX_SERIAL) + 1));
    this.#table.tokens[row] = job.token;
  }

  /** Ends the renewals of a job whose code may still run. @param {object} job */
  stopRenewing(job) {
    const row = this.#rows.get(job);
    if (row !== undefined) this.#table.tokens[row] = 0;
  }

  /**
   * Calls the code of a job, and starts its time limit.
   *
   * @template T
   * @param {object} job
   * @param {number | undefined} timeLimit
   * @param {() => T} call
   */
  run(job, timeLimit, call) {
    const row = this.#rows.get(job);
    if (row === undefined) return call();
    const { deadlines, credits, running, serials } = this.#table;
    credits[row] = 0;
    if (timeLimit !== undefined) deadlines[row] = sharedNow() + timeLimit;
    running[0] = serials[row];
    try {
      return call();
    } finally {
      running[0] = 0;
    }
  }

  /** @param {object} job */
  markPastHooks(job) {
    const row = this.#rows.get(job);
    if (row !== undefined) this.#table.pastHooks[row] = 1;
  }

  /**
   * Whether a subprocess that a job may have started is running, under a supervisor.
   *
   * @param {object} job
   * @param {number} since When the job began, on the clock of `performance.now()`.
   */
  hasSubprocess(job, since) {
    const row = this.#rows.get(job);
    return this.#subprocesses?.mayBelongTo(row === undefined ? 0 : this.#table.serials[row], since) ?? false;
  }

  /** Returns the milliseconds that a job has beyond its time limit, because other jobs have blocked the event loop. @param {object} job */
  extraTime(job) {
    const row = this.#rows.get(job);
    return row === undefined || this.#table.credits[row] === 0 ? 0 : this.#table.timeLeft(row);
  }

  /** Returns the milliseconds that are left of the lease that the thread has obtained. @param {object} job */
  leaseLeft(job) {
    const row = this.#rows.get(job);
    return row === undefined ? 0 : this.#table.leaseEnds[row] - sharedNow();
  }

  /** @param {object} job */
  drop(job) {
    const row = this.#rows.get(job);
    if (row === undefined) return;
    this.#table.serials[row] = this.#table.tokens[row] = 0;
    this.#rows.delete(job);
    this.#freeRows.push(row);
  }

  /** Ends the thread and the tracking. The next job starts another thread. */
  close() {
    clearInterval(this.#beats);
    this.#thread?.terminate();
    this.#stopTracking?.();
    this.#beats = this.#thread = this.#stopTracking = undefined;
  }

  /** @param {number} period */
  #beatEvery(period) {
    const { beats, isIdle, serials } = this.#table;
    let [serial, quietBeats] = [this.#serial, 0];
    const beat = () => {
      Atomics.add(beats, 0, 1);
      quietBeats = serial === this.#serial && this.#freeRows.length === serials.length ? quietBeats + 1 : 0;
      serial = this.#serial;
      if (quietBeats === QUIET_BEATS && period === BEAT) this.#beatEvery(IDLE_BEAT);
    };
    if (this.#beats) this.#periodChanges++;
    clearInterval(this.#beats);
    this.#beats = setInterval(beat, period).unref();
    Atomics.add(beats, 0, 1);
    Atomics.store(isIdle, 0, Number(period === IDLE_BEAT));
    this.#thread?.postMessage(undefined);
  }

  /** Returns the thread. A worker is useful without it. */
  #start() {
    /** @param {unknown} why */
    const warn = (why) =>
      warnOnce(
        'DISQUE_NO_LEASE_KEEPER',
        `a task that blocks the event loop for longer than its lease will run again: ${why}`,
      );
    if (!this.#connection) warn('the tls options contain a function or a secure context');
    try {
      const thread = this.#newThread().on('error', warn);
      thread.unref();
      return thread;
    } catch (error) {
      return void warn(error);
    }
  }

  #newThread() {
    const [connection, supervision, table, name] = [this.#connection, this.#supervision, this.#table, CONNECTION_NAME];
    // The application's loaders and instrumentation are not for this thread.
    const options = { execArgv: [], env: { ...process.env, NODE_OPTIONS: '' } };
    const file = supervision?.threadFile ?? ownThreadFile();
    if (!file) return startBundledThread(connection && this.#cluster, { table, name }, options);
    const workerData = { connection, supervision, memory: table.memory, name, known: knownNodes(this.#cluster) };
    return new Thread(file, { ...options, workerData });
  }
}

/** A bundle lacks the file, and one that is an ES module also lacks `__dirname`. */
function ownThreadFile() {
  const file = typeof __dirname === 'string' ? `${__dirname}/lease-keeper-thread.js` : undefined;
  return file && existsSync(file) ? file : undefined;
}

module.exports = { LeaseKeeper };
