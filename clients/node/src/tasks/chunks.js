// The rules of chunks, which workers and captures share. A chunk is the jobs that one call of a task gets.

'use strict';

const { isAtLeastOnce } = require('../ids.js');
const { MAX_COST } = require('../option-types.js');

const LARGEST = 1000;
/** How long after its first job a chunk starts although it is not full. */
const DEFAULT_WAIT = 100;
/** Each failure of a job divides the size of its chunks by this. */
const SHRINKAGE = 4;

/**
 * @typedef {import('../client.js').Job} Job
 * @typedef {{ size: number, wait: number, cost: number }} Chunking The options `chunk`, `chunkWait` and `chunkCost` of a task.
 * @typedef {{ failed: false, result: unknown } | { failed: true, error: unknown, isShared?: boolean }} Ending
 *   What a call has made of one job. `isShared`: it has thrown the error for several jobs.
 */

/**
 * Checks the options of a task.
 *
 * @param {{ chunk?: number, chunkWait?: number, chunkCost?: number }} options
 * @returns {Chunking | undefined}
 */
function declareChunking({ chunk: size, chunkWait: wait, chunkCost: cost }) {
  if (size === undefined) {
    if (wait !== undefined) throw new TypeError('chunkWait needs the option chunk');
    if (cost !== undefined) throw new TypeError('chunkCost needs the option chunk');
    return undefined;
  }
  if (!Number.isInteger(size) || size < 1 || size > LARGEST)
    throw new TypeError(`chunk must be a whole number from 1 to ${LARGEST}, not ${size}`);
  if (wait !== undefined && !(Number.isFinite(wait) && wait >= 0))
    throw new TypeError(`chunkWait must be a number of milliseconds, not ${wait}`);
  if (cost !== undefined && !(Number.isInteger(cost) && cost >= 1 && cost <= MAX_COST))
    throw new TypeError(`chunkCost must be a whole number from 1 to ${MAX_COST}, not ${cost}`);
  return { size, wait: wait ?? DEFAULT_WAIT, cost: cost ?? Infinity };
}

/** @param {Record<string, any>} options */
function checkLease({ retry }) {
  if (retry != null && Number(retry) === 0)
    throw new TypeError('a task with chunk cannot have a lease of 0, since one bad job would end its whole chunk');
}

/**
 * The largest chunk that the job may join. One that cannot run again must not fail for the fault of another.
 *
 * @param {Chunking} chunking
 * @param {Job} job
 */
const sizeFor = ({ size }, job) =>
  isAtLeastOnce(job.id) ? Math.max(1, Math.floor(size / SHRINKAGE ** job.failures)) : 1;

/**
 * How many of these jobs, from the first on, fit into one call. A first job that costs too much runs alone.
 *
 * @param {number[]} costs
 * @param {{ size: number, cost: number }} most
 */
function fitting(costs, { size, cost }) {
  let [count, sum] = [0, 0];
  while (count < Math.min(size, costs.length) && ((sum += costs[count]) <= cost || count === 0)) count++;
  return count;
}

/** One call of a chunked task. */
class ChunkCall {
  /** @type {Map<Job, unknown>} Why each job is left out whose body does not fit. */
  misfits = new Map();

  /** @param {Job[]} jobs */
  constructor(jobs) {
    this.jobs = jobs;
  }

  get included() {
    return this.jobs.filter((job) => !this.misfits.has(job));
  }

  /**
   * Returns an ending for each job.
   *
   * @param {{ failed: false, result: any } | { failed: true, error: unknown }} outcome
   *   The result has an ending for each included job, or is undefined if a hook has suppressed an error.
   * @returns {Ending[]}
   */
  endings(outcome) {
    const isShared = this.jobs.length - this.misfits.size > 1;
    let at = 0;
    return this.jobs.map((job) => {
      if (this.misfits.has(job)) return { failed: true, error: this.misfits.get(job) };
      if (outcome.failed) return { failed: true, error: outcome.error, isShared };
      return outcome.result?.[at++] ?? { failed: false, result: undefined };
    });
  }
}

module.exports = { ChunkCall, checkLease, declareChunking, fitting, sizeFor };
