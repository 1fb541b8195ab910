// Recognizes the jobs that a supervisor has given back after a crash, by the error that it has stored with them. The server
// isolates the jobs of all other crashes.

'use strict';

const { deliveryNumber } = require('../attempts.js');
const { CLUSTER } = require('../internal.js');
const { showDelivered } = require('../job-lookup.js');
const { DEFAULT_ATTEMPTS } = require('./options.js');

/**
 * @typedef {object} Verdict How a job that was delivered before may run.
 * @property {boolean} [isSuspect] Under a supervisor it runs alone, so that it cannot use up the attempts of other jobs.
 * @property {boolean} [isMarked] It is a suspect even in a task with chunks, which would otherwise halve them first.
 * @property {number} [crashes] How many of its last deliveries may have ended with their process.
 * @property {boolean} [isLastChance]
 */

/** The first word of the error with which jobs are given back when their process has died. */
const PROCESS_DIED = 'ProcessDied:';
/** Ends such an error if the job is a suspect whatever the number of its delivery. */
const RUN_ALONE = 'the job is to run alone';
/** A suspect runs alone from this delivery on. From the second, all jobs of every crash would run one by one. */
const FIRST_DELIVERY_ALONE = 3;

/**
 * @param {import('../client.js').Disque} disque
 * @param {import('../client.js').Job} job
 * @param {import('./options.js').Options} [task] The options of its task, if it has one.
 * @returns {Promise<Verdict>}
 */
async function screen(disque, job, task) {
  const shown = await showDelivered(disque[CLUSTER], job);
  const isLastOf = (/** @type {unknown} */ limit) => job.failures + 1 >= (Number(limit) || Infinity);
  // A supervisor counts a crash only for a job that runs alone. Without this, a worker that may not use SHOW would crash forever.
  if (shown?.state !== 'active') {
    return {
      isSuspect: 1 + job.additionalDeliveries >= FIRST_DELIVERY_ALONE,
      crashes: job.additionalDeliveries,
      isLastChance: isLastOf(task?.maxDeliveries ?? DEFAULT_ATTEMPTS),
    };
  }
  const lastError = String(shown['last-error']);
  const crashes = countCrashes(lastError);
  const isMarked = crashes > 0 && lastError.endsWith(RUN_ALONE);
  const isSuspect = isMarked || (crashes > 0 && deliveryNumber(job) >= FIRST_DELIVERY_ALONE);
  return { isSuspect, isMarked, crashes, isLastChance: isLastOf(shown['delivery-limit']) };
}

/**
 * In how many crashes in a row a job of a chunk has been. The server does not tell those from snoozes.
 *
 * @param {string} lastError
 */
function countCrashes(lastError) {
  return lastError.startsWith(PROCESS_DIED) ? Number(/^\S+ crash (\d{1,9}): /.exec(lastError)?.[1] ?? 1) : 0;
}

module.exports = { PROCESS_DIED, RUN_ALONE, countCrashes, screen };
