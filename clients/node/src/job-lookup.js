// Asks the cluster about a job with SHOW … GLOBAL. A lookup rejects with `Unsupported` if it needs the answer of a node of
// Disque 1.0-rc1.

'use strict';

const { Refused, ReplyLost, Unsupported } = require('./errors.js');
const { isSameId } = require('./ids.js');
const { STATE } = require('./internal.js');
const { fields } = require('./replies.js');

/**
 * @typedef {import('./cluster.js').Cluster} Cluster
 * @typedef {import('./deadline.js').Deadline} Deadline
 * @typedef {Record<string, any>} Shown The reply to SHOW.
 */

/** How long the server waits for other nodes. */
const SERVER_WAIT = 1000;

/** No node that has answered knows the job, but a silent one may. */
class Unanswered extends ReplyLost {
  get name() {
    return 'ReplyLost';
  }
}

/** @param {unknown} error */
const isDenied = (error) => error instanceof Refused && error.code === 'NOPERM';

/**
 * Resolves to a job as one of its holders shows it.
 *
 * @param {Cluster} cluster
 * @param {string} id
 * @param {Deadline} deadline
 * @returns {Promise<{ shown: Shown | null, hasAllAnswers: boolean }>}
 */
async function show(cluster, id, deadline) {
  try {
    return { shown: await ask(cluster, id, [], deadline), hasAllAnswers: true };
  } catch (error) {
    if (error instanceof Unanswered) return { shown: null, hasAllAnswers: false };
    throw error;
  }
}

/**
 * Like `show`. A job that this user may not read, or that cannot be looked up, counts as unknown.
 *
 * @param {Cluster} cluster
 * @param {string} id
 * @param {Deadline} deadline
 */
const showIfPermitted = (cluster, id, deadline) =>
  show(cluster, id, deadline).then(
    ({ shown }) => shown,
    (error) => (isDenied(error) || error instanceof Unsupported ? null : Promise.reject(error)),
  );

/**
 * Resolves to the latest job that redrives have made of a job, or to that job itself, without its body. Without
 * `needsState`, one that this user may not read counts as unknown.
 *
 * @param {Cluster} cluster
 * @param {string} id
 * @param {Deadline} deadline
 * @param {{ needsState?: boolean }} [options]
 * @returns {Promise<Shown | null>}
 */
async function latest(cluster, id, deadline, { needsState = false } = {}) {
  const job = await ask(cluster, id, ['FOLLOW', 'BRIEF'], deadline).catch((error) =>
    !needsState && isDenied(error) ? null : Promise.reject(error),
  );
  return job && Object.assign(job, { id: isSameId(job.id, id) ? id : job.id, letter: fields(job.letter ?? null) });
}

/**
 * Throws if the reply to SHOW names a queue that is neither that of `task`, nor one of its partitions.
 *
 * @param {Shown | null} job
 * @param {string | undefined} task
 */
function refuseOtherTask(job, task) {
  const queue = fields((job?.letter ?? job)?.['dead-letter'] ?? null)?.from ?? job?.queue;
  if (task !== undefined && queue && !`${queue}/`.startsWith(`${task}/`))
    throw new TypeError(`job ${job?.id} belongs to another task than ${task}; use the handle of that task`);
}

/**
 * Like `refuseOtherTask`, for a job that this user can look up.
 *
 * @param {Cluster} cluster
 * @param {string} id
 * @param {string} task
 * @param {Deadline} deadline
 */
async function checkTask(cluster, id, task, deadline) {
  const job = await send(cluster, id, ['FOLLOW', 'BRIEF'], deadline).catch((error) =>
    [Refused, Unanswered, Unsupported].some((type) => error instanceof type) ? null : Promise.reject(error),
  );
  refuseOtherTask(job && { ...job, letter: fields(job.letter ?? null) }, task);
}

/**
 * Resolves to the entries of a job's history, or to null if no reachable node knows the job.
 *
 * @param {Cluster} cluster
 * @param {string} id
 * @returns {Promise<any[][] | null>}
 */
async function history(cluster, id) {
  const job = await ask(cluster, id, []).catch((error) => (error instanceof Unanswered ? null : Promise.reject(error)));
  // Of a failed job without an outcome, only its dead letter is left.
  return !job || (job.letter && !job['ended-at']) ? null : job.history;
}

/** @type {typeof send} */
async function ask(cluster, id, options, deadline) {
  const job = await send(cluster, id, ['HISTORY', ...options], deadline);
  // GLOBAL hides a job that this user may not read. A plain SHOW rejects with the reason.
  if (job === null) await cluster.send(['SHOW', id], { repeatable: true, deadline });
  return job;
}

/**
 * @param {Cluster} cluster
 * @param {string} id
 * @param {string[]} options
 * @param {Deadline} [deadline]
 * @returns {Promise<Shown | null>}
 */
async function send(cluster, id, options, deadline) {
  return fields(await askCluster(cluster, ['SHOW', id, 'GLOBAL', ...options], deadline));
}

/**
 * Sends a command for which the node asks the others about a job.
 *
 * @param {Cluster} cluster
 * @param {[name: string, id: string, ...options: (string | number)[]]} words
 * @param {Deadline} [deadline]
 */
async function askCluster(cluster, words, deadline) {
  const [, id] = words;
  try {
    /** @type {import('./cluster.js').SendOptions} */
    const sending = { lane: 'lookup', repeatable: true, deadline: deadline?.allowing(SERVER_WAIT) };
    return await cluster.send(words, sending);
  } catch (error) {
    if (!(error instanceof Refused)) throw error;
    if (error.code === 'PARTIAL') throw new Unanswered(`a node that may know job ${id} did not answer`);
    if (error.message.includes('too old')) throw new Unsupported(`job ${id} cannot be looked up: ${error.message}`);
    throw error;
  }
}

/**
 * Resolves to what the node that has delivered a job knows about it, or to null if that cannot be read.
 *
 * @param {import('./cluster.js').Cluster} cluster
 * @param {import('./client.js').Job} job
 * @returns {Promise<Shown | null>}
 */
async function showDelivered(cluster, job) {
  return fields(await cluster.sendTo(job[STATE].node, ['SHOW', job.id]).catch(() => null));
}

module.exports = {
  showDelivered,
  SERVER_WAIT,
  Unanswered,
  askCluster,
  checkTask,
  history,
  latest,
  refuseOtherTask,
  show,
  showIfPermitted,
};
