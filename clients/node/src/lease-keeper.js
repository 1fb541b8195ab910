// Renews the leases of tasks from a thread while the event loop is blocked, as it is during a long computation.
//
// The jobs are listed in shared memory, which costs less per job than a message. See lease-keeper-thread.js for the other side.

'use strict';

const { Worker: Thread } = require('node:worker_threads');

const { warnOnce } = require('./options.js');
const { knownNodes } = require('./portable.js');

/** How often the main thread shows that its event loop runs, and the keeper checks. */
const BEAT = 250;
/** Jobs beyond this number at a time are not kept. */
const ROWS = 1024;
const ID_BYTES = 40;

/** The shared memory. A row is in use while its `token` is not 0. Times are those of `Date.now()`. */
class JobTable {
  /** @param {SharedArrayBuffer} [memory] */
  constructor(memory = new SharedArrayBuffer(8 + ROWS * (3 * 8 + ID_BYTES))) {
    const column = (/** @type {number} */ index) => new Float64Array(memory, 8 + index * 8 * ROWS, ROWS);
    this.memory = memory;
    this.beats = new Int32Array(memory, 0, 1);
    this.tokens = column(0);
    /** The end of each job's time limit, or 0. */
    this.deadlines = column(1);
    /** The end of the lease that the keeper has obtained, or 0. */
    this.leaseEnds = column(2);
    this.ids = Buffer.from(memory, 8 + 3 * 8 * ROWS);
  }

  /** @param {number} row */
  id(row) {
    return this.ids.toString('latin1', row * ID_BYTES, (row + 1) * ID_BYTES);
  }
}

class LeaseKeeper {
  /** @type {string | undefined} The thread's program, if the supervisor provides it. */
  threadFile;
  #connection;
  #cluster;
  #table = new JobTable();
  #freeRows = Array.from({ length: ROWS }, (_, row) => row);
  /** @type {Map<object, number>} */
  #rows = new Map();
  /** @type {(() => void) | undefined} */
  #stop;

  /**
   * @param {import('./portable.js').Connection | undefined} connection
   * @param {import('./cluster.js').Cluster} cluster The worker's client.
   */
  constructor(connection, cluster) {
    this.#connection = connection;
    this.#cluster = cluster;
  }

  /**
   * Adds a job, or updates its token.
   *
   * @param {{ id: string, token: number }} job
   */
  keep(job) {
    this.#stop ??= this.#start();
    const isNew = !this.#rows.has(job);
    const row = this.#rows.get(job) ?? this.#freeRows.pop();
    if (row === undefined) return;
    this.#rows.set(job, row);
    if (isNew) this.#table.deadlines[row] = this.#table.leaseEnds[row] = 0;
    this.#table.ids.write(job.id, row * ID_BYTES, ID_BYTES, 'latin1');
    this.#table.tokens[row] = job.token;
  }

  /**
   * @param {object} job
   * @param {number} timeLimit
   */
  limit(job, timeLimit) {
    const row = this.#rows.get(job);
    if (row !== undefined) this.#table.deadlines[row] = Date.now() + timeLimit;
  }

  /** Returns the milliseconds that are left of the lease that the thread has obtained. @param {object} job */
  leaseLeft(job) {
    const row = this.#rows.get(job);
    return row === undefined ? 0 : this.#table.leaseEnds[row] - Date.now();
  }

  /** @param {object} job */
  drop(job) {
    const row = this.#rows.get(job);
    if (row === undefined) return;
    this.#table.tokens[row] = 0;
    this.#rows.delete(job);
    this.#freeRows.push(row);
  }

  /** Ends the thread. The next job starts another. */
  close() {
    this.#stop?.();
    this.#stop = undefined;
  }

  /** Returns a function that ends the thread. A worker is useful without it, as in a bundle that lacks the thread's file. */
  #start() {
    /** @param {unknown} why */
    const warn = (why) => warnOnce('DISQUE_NO_LEASE_KEEPER', `a task that blocks the event loop for longer than its lease will run again: ${why}`);
    try {
      if (!this.#connection) throw new Error('the tls options contain a function or a secure context');
      const workerData = { connection: this.#connection, known: knownNodes(this.#cluster), memory: this.#table.memory };
      // The application's loaders and instrumentation are not for this thread.
      const options = { workerData, execArgv: [], env: { ...process.env, NODE_OPTIONS: '' } };
      const thread = new Thread(this.threadFile ?? `${__dirname}/lease-keeper-thread.js`, options).on('error', warn);
      thread.unref();
      const timer = setInterval(() => Atomics.add(this.#table.beats, 0, 1), BEAT).unref();
      return () => {
        clearInterval(timer);
        thread.terminate();
      };
    } catch (error) {
      warn(error);
      return () => {};
    }
  }
}

module.exports = { BEAT, JobTable, LeaseKeeper };
