// Applies a task's attempts and backoff to jobs that do not carry them, such as those of other producers, and recognizes
// jobs that may have ended a process.

'use strict';

const { deliveryNumber } = require('../attempts.js');
const { CLUSTER, POLICIES, STATE } = require('../internal.js');
const { fields } = require('../replies.js');
const { DEFAULT_ATTEMPTS, DEFAULT_BACKOFF, EARLIER_ATTEMPTS, OWN_OPTIONS, boundsOf } = require('./options.js');

/**
 * @typedef {import('../client.js').Disque} Disque
 * @typedef {import('../client.js').Job} Job
 * @typedef {import('./handle.js').Shown} Shown
 * @typedef {import('./options.js').Options} Options
 * @typedef {object} Verdict How a job that was delivered before may run.
 * @property {string} [finalError] Set if no attempt is left.
 * @property {boolean} [isSuspect]
 * @property {boolean} [isMarked] It is a suspect even in a task with chunks, which would otherwise halve them first.
 * @property {number} [crashes] How many of its last deliveries may have ended with their process.
 * @property {boolean} [isLastChance]
 */

/** The first word of the error with which jobs are given back when their process has died. */
const PROCESS_DIED = 'ProcessDied:';
/** Ends such an error if the job is a suspect whatever the number of its delivery. */
const RUN_ALONE = 'the job is to run alone';
/** A suspect runs alone from this delivery on. From the second, the jobs of every killed machine would run one by one. */
const FIRST_DELIVERY_ALONE = 3;

/**
 * Resolves to what the job's node knows about it, or to null if that cannot be read.
 *
 * @param {Disque} disque
 * @param {Job} job
 * @returns {Promise<Shown | null>}
 */
async function showJob(disque, job) {
  return fields(await disque[CLUSTER].sendTo(job[STATE].node, ['SHOW', job.id, 'HISTORY']).catch(() => null));
}

/** Whether the job's producer has chosen its options, even if they look like defaults. @param {Job} job */
const hasOwnOptions = (job) => job.attributes[OWN_OPTIONS] === 'own';

/** @type {(shown: Shown) => Record<string, any>[]} A dead letter has the history of its original, and is never dead-lettered again. */
const historyOf = (shown) => (shown['dead-letter'] ? [] : shown.history.map(fields));

/** @type {(shown: Shown) => number} */
const countFailures = (shown) => shown.nacks + historyOf(shown).filter(({ cause }) => cause === 'timeout').length;

/** @type {(shown: Shown, policy: import('../policies.js').SetFields) => number} The number of failures at which the server dead-letters the job. */
const serverLimit = (shown, policy) => Number(shown['max-deliveries'] ?? policy['max-deliveries'] ?? 0) || Infinity;

/**
 * Reads the failures of a job, and the limits that apply to it.
 *
 * @param {Disque} disque
 * @param {Job} job
 * @param {Options | undefined} task The options of its task, if it has one.
 */
async function readRecord(disque, job, task) {
  const shown = await showJob(disque, job);
  const policy = shown && (await disque[POLICIES].of(job.queue).catch(() => null));
  if (!shown || !policy || shown.state !== 'active') return undefined;
  const applies = task && !shown['dead-letter'];
  return {
    shown,
    history: historyOf(shown),
    failures: countFailures(shown),
    serverLimit: serverLimit(shown, policy),
    workerLimit: (applies && workerLimit(task, job, shown, policy)) || Infinity,
    backoff: applies ? workerBackoff(task, shown, policy) : undefined,
  };
}

/**
 * Returns the limit on attempts that the server would not apply by itself, or 0.
 *
 * @param {Options} task
 * @param {Job} job
 * @param {Shown} shown
 * @param {import('../policies.js').SetFields} policy
 */
function workerLimit(task, job, shown, policy) {
  const [ofJob, ofQueue] = [shown['max-deliveries'], policy['max-deliveries']];
  const byDefault = shown['default-max-deliveries'];
  const isChosen = hasOwnOptions(job) && (ofJob !== undefined || byDefault === undefined);
  if (isChosen || (ofJob !== undefined && ofJob !== EARLIER_ATTEMPTS)) return 0;
  const declared = task.retry === 0 ? 1 : task.maxDeliveries;
  if (declared !== undefined) return Number(declared);
  return ofJob === undefined && ofQueue === undefined ? (byDefault ?? DEFAULT_ATTEMPTS) : 0;
}

/**
 * Returns the job's backoff, unless that is the server's own. Naming each delay overrules a default limit on the server.
 *
 * @param {Options} task
 * @param {Shown} shown
 * @param {import('../policies.js').SetFields} policy
 */
function workerBackoff(task, shown, policy) {
  const isPlain = shown['max-deliveries'] === undefined && task.backoff === undefined;
  const backoff = shown.backoff ?? task.backoff ?? policy.backoff ?? shown['default-backoff'];
  if (backoff == null) return isPlain ? DEFAULT_BACKOFF : undefined;
  return String(backoff).toLowerCase() === 'default' ? undefined : backoff;
}

/**
 * Resolves to the options for the NACK of an attempt that has failed.
 *
 * @param {Disque} disque
 * @param {Job} job
 * @param {Options} task
 * @returns {Promise<{ dead?: boolean, delay?: number }>}
 */
async function afterFailure(disque, job, task) {
  const record = await readRecord(disque, job, task);
  if (!record || record.failures + 1 >= record.serverLimit) return {};
  if (record.failures + 1 >= record.workerLimit) return { dead: true };
  if (record.backoff == null) return {};
  const [first, longest] = boundsOf(record.backoff);
  const delay = Math.min(first * 2 ** Math.min(record.failures, 64), longest);
  return { delay: delay * (0.9 + 0.2 * Math.random()) };
}

/**
 * Decides how a job that was delivered before may run. A suspect was in a process that died. It runs alone, so that it cannot
 * use up the attempts of other jobs if it is the cause.
 *
 * @param {Disque} disque
 * @param {Job} job
 * @param {Options | undefined} task
 * @param {'supervised' | 'standalone'} mode
 * @returns {Promise<Verdict>}
 */
async function screen(disque, job, task, mode) {
  const record = await readRecord(disque, job, task);
  // A supervisor counts a crash only for a job that runs alone. Without this, a worker that may not use SHOW would crash forever.
  if (!record) {
    return {
      isSuspect: mode === 'supervised' && 1 + job.additionalDeliveries >= FIRST_DELIVERY_ALONE,
      crashes: job.additionalDeliveries,
      isLastChance: job.failures + 1 >= (Number(task?.maxDeliveries ?? DEFAULT_ATTEMPTS) || Infinity),
    };
  }
  const { shown, history, failures, serverLimit, workerLimit } = record;
  const isTimeout = history.at(-1)?.cause === 'timeout';
  if (failures >= workerLimit && workerLimit < serverLimit) {
    return {
      finalError: isTimeout
        ? `${PROCESS_DIED} the lease of the last attempt expired`
        : (shown['last-error'] ?? 'Error: no attempt is left'),
    };
  }
  const lastError = String(shown['last-error']);
  const wasInCrash = lastError.startsWith(PROCESS_DIED);
  const isMarked = wasInCrash && lastError.endsWith(RUN_ALONE);
  const isLastChance = failures + 1 >= Math.min(serverLimit, workerLimit);
  const isSuspect =
    isMarked ||
    (wasInCrash && deliveryNumber(job) >= FIRST_DELIVERY_ALONE) ||
    (isTimeout && (isLastChance || job.failures + 1 >= FIRST_DELIVERY_ALONE));
  return { isSuspect, isMarked, crashes: countCrashes(lastError), isLastChance };
}

/**
 * In how many crashes in a row a job of a chunk has been. The server does not tell those from snoozes.
 *
 * @param {string} lastError
 */
function countCrashes(lastError) {
  return lastError.startsWith(PROCESS_DIED) ? Number(/^\S+ crash (\d{1,9}): /.exec(lastError)?.[1] ?? 1) : 0;
}

/**
 * @param {{ id: string, queue: string }} job
 * @param {string | undefined} reason
 */
function logDeadLetter({ id, queue }, reason) {
  console.error(
    `disque-client: job ${id} of ${queue} is dead-lettered: ${(reason ?? 'no attempt is left').split('\n', 1)[0]}`,
  );
}

module.exports = {
  PROCESS_DIED,
  RUN_ALONE,
  logDeadLetter,
  countCrashes,
  countFailures,
  showJob,
  hasOwnOptions,
  afterFailure,
  screen,
};
