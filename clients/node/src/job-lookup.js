// Asks the cluster about a job with SHOW … GLOBAL. Where the server is too old for that, job-search.js answers. A refusal is
// not remembered, because nodes get upgraded.

'use strict';

const { Refused, ReplyLost } = require('./errors.js');
const { isSameId } = require('./ids.js');
const search = require('./job-search.js');
const { fields, hasEnded, isRuledOut, isUnknownForm } = require('./replies.js');

/**
 * @typedef {import('./cluster.js').Cluster} Cluster
 * @typedef {import('./deadline.js').Deadline} Deadline
 * @typedef {Record<string, any>} Shown The reply to SHOW.
 */

/** How long the server waits for other nodes. */
const SERVER_WAIT = 1000;
/** The longest time in which `possiblyUnfinished` begins to ask. WAITJOB is quicker for the remaining jobs. */
const LONGEST_CHECK = 1000;

/** No node that has answered knows the job, but a silent one may. */
class Unanswered extends ReplyLost {
  get name() {
    return 'ReplyLost';
  }
}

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
    const shown = await ask(cluster, id, [], deadline);
    return shown === undefined ? await search.show(cluster, id, deadline) : { shown, hasAllAnswers: true };
  } catch (error) {
    if (error instanceof Unanswered) return { shown: null, hasAllAnswers: false };
    throw error;
  }
}

/**
 * Like `show`. A job that this user may not read counts as unknown.
 *
 * @param {Cluster} cluster
 * @param {string} id
 * @param {Deadline} deadline
 */
const showIfPermitted = (cluster, id, deadline) =>
  show(cluster, id, deadline).then(
    ({ shown }) => shown,
    (error) => (isRuledOut(error) ? null : Promise.reject(error)),
  );

/**
 * Resolves to the latest job that redrives have made of a job, or to that job itself. Without `needsState`, the `status` of an
 * unfinished job may be wrong, and one that this user may not read counts as unknown.
 *
 * @param {Cluster} cluster
 * @param {string} id
 * @param {Deadline} deadline
 * @param {{ needsState?: boolean }} [options]
 * @returns {Promise<Shown | null>}
 */
async function latest(cluster, id, deadline, { needsState = false } = {}) {
  const job = await ask(cluster, id, ['FOLLOW'], deadline).catch((error) =>
    !needsState && isRuledOut(error) ? null : Promise.reject(error),
  );
  if (job === undefined) return search.latest(cluster, id, deadline, needsState);
  return job && { ...job, id: isSameId(job.id, id) ? id : job.id, letter: fields(job.letter ?? null) };
}

/**
 * Leaves out jobs that have certainly ended.
 *
 * @param {Cluster} cluster
 * @param {string[]} ids
 */
async function possiblyUnfinished(cluster, ids) {
  const until = performance.now() + LONGEST_CHECK;
  for (const [at, id] of ids.entries()) {
    try {
      const job = await send(cluster, id, []);
      if (job === undefined) return await search.possiblyUnfinished(cluster, ids.slice(at));
      if ((job && !hasEnded(job)) || performance.now() > until) return ids.slice(at);
    } catch (error) {
      if (error instanceof Unanswered || error instanceof Refused) return ids.slice(at);
      throw error;
    }
  }
  return [];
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
  if (job === undefined) return search.history(cluster, id);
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
 * Resolves to undefined if this node is too old, or one that may know the job is.
 *
 * @param {Cluster} cluster
 * @param {string} id
 * @param {string[]} options
 * @param {Deadline} [deadline]
 * @returns {Promise<Shown | null | undefined>}
 */
async function send(cluster, id, options, deadline) {
  try {
    /** @type {import('./cluster.js').SendOptions} */
    const sending = { lane: 'lookup', repeatable: true, deadline: deadline?.allowing(SERVER_WAIT) };
    return fields(await cluster.send(['SHOW', id, 'GLOBAL', ...options], sending));
  } catch (error) {
    if (!(error instanceof Refused)) throw error;
    if (error.code === 'PARTIAL') throw new Unanswered(`a node that may know job ${id} did not answer`);
    if (isUnknownForm(error) || error.message.includes('too old')) return undefined;
    throw error;
  }
}

module.exports = { Unanswered, history, latest, possiblyUnfinished, show, showIfPermitted };
