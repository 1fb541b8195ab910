// Reads the jobs that lack TASKFORMAT: those of releases before 0.14.0, and those of plain producers.
// docs/reference/task-format.md lists the signs.

'use strict';

const { RESEND_PREFIX } = require('../adding.js');
const { deliveryNumber } = require('../attempts.js');
const { Deadline } = require('../deadline.js');
const { GiveUp, Snooze, Unsupported } = require('../errors.js');
const { isAtLeastOnce } = require('../ids.js');
const { CLUSTER, STATE } = require('../internal.js');
const lookup = require('../job-lookup.js');
const { end, hasEnded, isOutage } = require('../replies.js');

/**
 * @typedef {import('../job-lookup.js').Shown | null} Shown Null if the worker may not use SHOW.
 * @typedef {import('../client.js').Disque} Disque
 * @typedef {import('../client.js').Job} Job
 * @typedef {{ reason?: string, next?: string }} End How a job has ended, if that is known, and the job that stands for it now.
 */

/** Follows the data of a typed job that has no generated key. */
const TYPED = '  ';
/** In seconds, the default TTL of 0.12.0, and less than SHOW gives a job without a TTL. */
const ONE_DAY = 86_400;
const ENDLESS_TTL = 2 ** 30;
/** Follows the body of a callback whose worker must check that all members have succeeded. */
const ONLY_IF_SUCCEEDED = ' only-if-succeeded';
const HOW_TO_RUN = 'A callback that must run anyway needs onlyIfSucceeded: false';
/** How many members one WAITJOB names. */
const PAGE = 500;
/** The second wait is long enough for a cluster to find that no node knows a job. */
const WAITS = [50, 2000];
/** The pause between two checks grows by this step, up to the limit. */
const [PAUSE_STEP, LONGEST_PAUSE] = [200, 5000];

/**
 * Whether a task has enqueued the job. If it cannot be shown, a TTL above a day, or none, stands for the other signs.
 *
 * @param {string} id It ends with the TTL in minutes, rounded to odd or even.
 * @param {Shown} shown
 */
function wasEnqueuedAsTask(id, shown) {
  if (!shown) return Number.parseInt(id.slice(-4), 16) > ONE_DAY / 60 + 1;
  return String(shown.key).startsWith(RESEND_PREFIX) || isTyped(String(shown.body));
}

/** Whether a job whose data does not fit may be meant for a newer worker. @param {Shown} shown */
function mayFitNewerWorker(shown) {
  if (!shown || (shown.ttl > ONE_DAY && shown.ttl < ENDLESS_TTL) || isTyped(String(shown.body))) return true;
  return (shown.key ?? shown['max-deliveries'] ?? shown['default-max-deliveries']) != null;
}

/** @param {string} body */
const isTyped = (body) => body.endsWith(TYPED, body.startsWith('{"$after":') ? body.lastIndexOf('}') : undefined);

/** Whether the data is the end of a group, from a producer of 0.12.0. It runs no function. @param {any} data */
const isBarrier = (data) => data?.$barrier === true && Object.keys(data).length === 1;

/**
 * Checks a callback for which the server may not have waited. Throws `Snooze` until its members have ended, and `GiveUp` if it
 * must never run. A member that no node remembers has ended.
 *
 * @param {Disque} disque
 * @param {Job} job
 * @param {import('./body.js').Batch} batch
 */
async function checkMembers(disque, job, { members, hasSuffix = false }) {
  if (job[STATE].taskFormat > 0 && !hasSuffix) return;
  /** @type {string | undefined} */
  let failure;
  /** @type {number | undefined} */
  let redrivenAt;
  // Successors join this list. It is read from its end, which is the most likely to be unfinished.
  const jobs = members.map(([queue, id]) => ({ id, member: `the member ${id} of ${queue}` }));
  try {
    while (jobs.length > 0) {
      const page = jobs.splice(-PAGE);
      const ids = page.map(({ id }) => id);
      for (const [at, own] of (await endsOf(disque, job, ids)).entries()) {
        const mayBeRedriven = !failure && (own.reason ? own.reason === 'dead' : hasSuffix);
        if (mayBeRedriven) redrivenAt ??= await redriveTime(disque, job);
        const follows = mayBeRedriven && (hasSuffix || redrivenAt);
        const { reason, next } =
          (follows && (await latestEnd(disque, job, ids[at], hasSuffix ? redrivenAt : 0))) || own;
        const { member } = page[at];
        if (next && next !== job.id) jobs.push({ id: next, member });
        else if (hasSuffix && !reason)
          failure ??= `the outcome of ${member} is not known; its keep time may have passed`;
        else if (hasSuffix && reason !== 'acknowledged' && reason !== 'distributed')
          failure ??= `${member} has not succeeded: ${reason}`;
      }
    }
  } catch (error) {
    // An outage, or a node that is too old, is no failure of the callback.
    throw isOutage(error) || error instanceof Unsupported ? snooze(job, `, and cannot check it: ${error}`) : error;
  }
  if (failure) throw new GiveUp(`${failure}. ${HOW_TO_RUN}`);
}

/** @param {Job} job */
const snooze = (job, detail = '') =>
  new Snooze(`the callback waits for its batch${detail}`, {
    delay: Math.min(LONGEST_PAUSE, PAUSE_STEP * deliveryNumber(job)),
  });

/**
 * Throws `Snooze` unless all of these jobs have ended.
 *
 * @param {Disque} disque
 * @param {Job} callback
 * @param {string[]} ids
 * @returns {Promise<End[]>}
 */
async function endsOf(disque, callback, ids) {
  for (const timeout of WAITS) {
    const words = (/** @type {number} */ wait) => ['WAITJOB', 'TIMEOUT', wait, 'WITHSUCCESSOR', ...ids];
    /** @type {{ reply: any[][] }} */
    const { reply } = await disque[CLUSTER].block(words, performance.now() + timeout);
    const open = reply.map(end).findLast(({ state }) => state === 'open');
    if (!open) return reply.map((row) => ({ reason: end(row).reason, next: row[4]?.toString() }));
    // SHOW spares the long wait. It may be a little behind, so it must not end a callback that cannot be delivered again.
    const shown = isAtLeastOnce(callback.id) && (await disque.show(open.id).catch(() => null));
    if (shown && !hasEnded(shown)) break;
  }
  throw snooze(callback);
}

/** @type {(disque: Disque, callback: Job) => Promise<number>} It is 0 unless a redrive has made the callback. */
async function redriveTime(disque, { id }) {
  const shown = await lookup.showIfPermitted(disque[CLUSTER], id, Deadline.ofTask(undefined));
  return shown?.redriven ? Number(shown.ctime) : 0;
}

/**
 * Follows the redrives of a job. Throws `Snooze` while it is unfinished, or has a dead letter from before `redrivenAt`, whose
 * redrive is still to come.
 *
 * @type {(disque: Disque, callback: Job, id: string, redrivenAt?: number) => Promise<End | null>}
 */
async function latestEnd(disque, callback, id, redrivenAt = 0) {
  const job = await lookup.latest(disque[CLUSTER], id, Deadline.ofTask(undefined));
  if (job && (!hasEnded(job) || (job.letter && Number(job.letter.ctime) < redrivenAt))) throw snooze(callback);
  return job && { reason: job.ended, next: job.successor };
}

module.exports = { ONLY_IF_SUCCEEDED, checkMembers, isBarrier, mayFitNewerWorker, wasEnqueuedAsTask };
