// Gives back the jobs of a process that has ended. A failure is counted only for a job that is known to be the cause.

'use strict';

const { JobAborted } = require('../errors.js');
const { isOutdated } = require('../fencing.js');
const { isAtLeastOnce } = require('../ids.js');
const { CLUSTER } = require('../internal.js');
const { isUnchanged, logDeadLetter, nackWithState } = require('../nack.js');
const { fields, pairs } = require('../replies.js');
const { PROCESS_DIED, RUN_ALONE, countCrashes } = require('../tasks/suspects.js');

/**
 * @typedef {import('../client.js').Disque} Disque
 * @typedef {object} Findings What the supervisor knows about a job's part in the end of its process.
 * @property {boolean} [isAlone] It ran without other jobs.
 * @property {string[]} [call] The jobs of its chunk, which share a time limit.
 * @property {boolean} [isHung] It ignored its time limit.
 * @property {boolean} [isOverdue] It blocked the event loop beyond its time limit.
 * @property {boolean} [isInHook] It may have blocked the event loop before its hooks called its handler.
 * @property {boolean} [isLikelyCause] It is to run alone next.
 * @typedef {import('./link.js').HeldJob & Findings} Leftover Its queue is empty if the process has not read it.
 * @typedef {{ queue: string, ending: import('../delivery.js').Ending, orders?: import('./link.js').Order[] }} Returned `orders` are for the hooks of another process.
 */

/** @param {{ cause: string }} failure */
const isTimeout = ({ cause }) => cause === 'timeout';

/** @param {unknown} error */
const ignoreOutdated = (error) => (isOutdated(error) ? undefined : Promise.reject(error));

/**
 * Resolves to what has become of the job, or to nothing if it had already ended or moved on.
 *
 * @param {Disque} disque
 * @param {Leftover} job
 * @param {{ how: string, isForShutdown: boolean, isIsolator: boolean }} end How the process has ended.
 * @returns {Promise<Returned | undefined>}
 */
async function giveBack(disque, job, { how, isForShutdown, isIsolator }) {
  const { id, queue, token, isTask, isAlone, isHung, isOverdue = false } = job;
  // A job with retry 0 never runs again. That of a task is dead-lettered, since a caller may wait for its end.
  const isAtMostOnce = !isAtLeastOnce(id);
  if (isAtMostOnce && !isTask) return undefined;
  const hasExceededLimit = Boolean(isHung) || isOverdue;
  const hasCrashedAlone = Boolean(isAlone) && !isForShutdown;
  const isCounted = hasExceededLimit || hasCrashedAlone;
  const message = `the process ${how}`;
  const wasRead = queue !== '';
  const [row, lastError] = wasRead ? await readRow(disque, job) : [];
  const reason = isHung ? String(new JobAborted('time-limit')) : describeCrash(job, message, lastError);
  const failure = { token, reason, count: isCounted, dead: isAtMostOnce };
  // A job that the process has not read has no token, which WITHSTATE needs. No hook has seen it either.
  if (!row) return void (await disque.nack(id, failure).catch(ignoreOutdated));
  const state = await nackWithState(disque[CLUSTER], id, failure).catch(ignoreOutdated);
  if (!state || isUnchanged(state)) return undefined;
  const isDead = state === 'dead';
  if (isDead) logDeadLetter(job, reason);
  const loss = { row, message, isCounted: isCounted || isAtMostOnce, isOverdue: hasExceededLimit };
  /** @type {import('./link.js').Order[]} */
  const orders = [];
  const haveHooksSeenError = isHung;
  const wouldHooksBlockAgain = job.isInHook;
  // An isolator's job counts as alone only once it has begun.
  const hasNotBegun = isIsolator && !isAlone;
  const skipsHooks = haveHooksSeenError || wouldHooksBlockAgain || hasNotBegun;
  if (!skipsHooks) orders.push({ type: 'loss', loss });
  if (isDead && isTask) orders.push({ type: 'dead-letter', loss });
  return {
    queue: job.taskQueue ?? queue,
    orders,
    ending: isDead ? 'dead_lettered' : isCounted ? 'failed' : 'returned',
  };
}

/**
 * Returns the error of a job whose process has died. Its next worker reads from it how many crashes in a row a chunk's job
 * has been in, and whether the job is to run alone.
 *
 * @param {Leftover} job
 * @param {string} message
 * @param {string} [lastError]
 */
function describeCrash({ id, isAlone, isChunked, isLikelyCause }, message, lastError) {
  const earlierCrashes = isChunked ? countCrashes(lastError ?? '') : 0;
  const number = earlierCrashes > 0 ? `crash ${earlierCrashes + 1}: ` : '';
  const becomesSuspect = isLikelyCause && !isAlone && isAtLeastOnce(id);
  return `${PROCESS_DIED} ${number}${message}${becomesSuspect ? `; ${RUN_ALONE}` : ''}`;
}

/**
 * Reads the job for the hooks of another process, and its last error. If that is not permitted, they get it without its body.
 *
 * @param {Disque} disque
 * @param {Leftover} job
 * @returns {Promise<[import('./link.js').Row, string?]>}
 */
async function readRow(disque, { id, queue, token }) {
  const reply = await disque[CLUSTER].send(['SHOW', id, 'HISTORY'], { repeatable: true }).catch(() => null);
  const shown = fields(reply);
  if (shown?.state !== 'active') return [[queue, id, '', 'token', token]];
  // A dead letter has the history of its original.
  const timeouts = shown['dead-letter'] ? [] : shown.history.map(fields).filter(isTimeout);
  const details = {
    token,
    nacks: shown.nacks,
    'additional-deliveries': shown['additional-deliveries'],
    attributes: shown.attributes,
    attempt: shown.nacks + timeouts.length + 1,
  };
  const body = Buffer.from(pairs(reply).body ?? '').toString('base64');
  return [[queue, id, body, ...Object.entries(details).flat()], shown['last-error']];
}

module.exports = { giveBack };
