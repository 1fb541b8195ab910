// The running jobs of a worker, in memory that the main thread shares with the lease keeper's thread. That costs less per job
// than a message, and stays readable while the event loop is blocked.

'use strict';

/** The rows of a table, besides those for the jobs of chunks. Jobs that find none are not listed. */
const ROWS = 1024;
const COLUMNS = 6;
const ID_BYTES = 40;
const HEADER_BYTES = 16;
const ROW_BYTES = COLUMNS * 8 + ID_BYTES;
/** The most time that is added to a job's limit, so that a task which blocks again and again cannot keep a hung job alive. */
const MAX_CREDIT = 300_000;

/** Milliseconds on a monotonic clock that all threads share. */
const sharedNow = () => Number(process.hrtime.bigint()) / 1e6;

class JobTable {
  /** @param {SharedArrayBuffer | number} [table] Its memory, or the number of rows for a new one. */
  constructor(table = ROWS) {
    const memory = typeof table === 'number' ? new SharedArrayBuffer(HEADER_BYTES + table * ROW_BYTES) : table;
    const rows = (memory.byteLength - HEADER_BYTES) / ROW_BYTES;
    const column = (/** @type {number} */ index) => new Float64Array(memory, HEADER_BYTES + index * 8 * rows, rows);
    this.memory = memory;
    /** Grows while the event loop runs. */
    this.beats = new Int32Array(memory, 0, 1);
    /** Grows whenever the thread finds the event loop blocked. */
    this.blocks = new Int32Array(memory, 4, 1);
    /** The serial number of the job whose code runs now, or 0 if that is unknown. */
    this.running = new Int32Array(memory, 8, 1);
    /** 1 while the worker has no jobs, and beats slowly. */
    this.isIdle = new Int32Array(memory, 12, 1);
    /** Tells the successive jobs of a row apart. It is 0 in a free row. */
    this.serials = column(0);
    this.tokens = column(1);
    /** The end of each job's time limit, or 0. */
    this.deadlines = column(2);
    /** For how long other jobs have blocked the event loop since the job began. */
    this.credits = column(3);
    /** The end of the lease that the thread has obtained, or 0. */
    this.leaseEnds = column(4);
    /** 1 once the hooks have called the handler of a job with a time limit. */
    this.pastHooks = column(5);
    this.ids = Buffer.from(memory, HEADER_BYTES + COLUMNS * 8 * rows);
  }

  /**
   * @param {number} row
   * @param {string} id
   * @param {number} serial
   */
  fill(row, id, serial) {
    this.tokens[row] = this.deadlines[row] = this.credits[row] = this.leaseEnds[row] = this.pastHooks[row] = 0;
    this.ids.write(id, row * ID_BYTES, ID_BYTES, 'latin1');
    this.serials[row] = serial;
  }

  /** The milliseconds until the job's time limit ends; infinite if it has none. @param {number} row */
  timeLeft(row) {
    return (this.deadlines[row] || Infinity) + Math.min(this.credits[row], MAX_CREDIT) - sharedNow();
  }
}

module.exports = { ROWS, ID_BYTES, MAX_CREDIT, JobTable, sharedNow };
