// Follows the failed members of a callback to the jobs that redrives have made of them.

'use strict';

const { Deadline } = require('../deadline.js');
const { isJobId } = require('../ids.js');
const lookup = require('../job-lookup.js');
const { hasEnded } = require('../replies.js');

/**
 * @typedef {import('../cluster.js').Cluster} Cluster
 * @typedef {import('./body.js').Batch} Batch
 * @typedef {Map<string, string | undefined>} Reasons How each member has ended, by its ID. That of an unknown job is missing.
 */

/** @param {string | undefined} reason */
const isSuccess = (reason) => reason === 'acknowledged' || reason === 'distributed';

/**
 * Resolves to a callback's members, with the latest job of each redriven one, and adds their ends to `reasons`. Resolves
 * to null if the callback has to wait.
 *
 * @param {Cluster} cluster
 * @param {string} callback
 * @param {Batch} batch
 * @param {Reasons} reasons
 * @returns {Promise<Batch['members'] | null>}
 */
async function followRedrives(cluster, callback, { members, onlyIfSucceeded }, reasons) {
  /** @param {string} id */
  const mayBeRedriven = (id) => (reasons.get(id) ? reasons.get(id) === 'dead' : onlyIfSucceeded && isJobId(id));
  if (!members.some(([, id]) => mayBeRedriven(id))) return members;
  const own = await lookup.showIfPermitted(cluster, callback, Deadline.ofTask(undefined));
  const redrivenAt = own?.redriven ? Number(own.ctime) : 0;
  if (!onlyIfSucceeded && !redrivenAt) return members;
  const followed = [...members];
  for (const [at, [queue, id]] of members.entries()) {
    const latest = mayBeRedriven(id)
      ? await latestOfMember(cluster, id, onlyIfSucceeded ? redrivenAt : 0, reasons)
      : id;
    if (!latest) return null;
    followed[at] = [queue, latest];
    if (onlyIfSucceeded && !isSuccess(reasons.get(latest))) break;
  }
  return followed;
}

/**
 * Resolves to null if the job is unfinished, or is a dead letter from before `redrivenAt`, whose redrive is still to come.
 *
 * @param {Cluster} cluster
 * @param {string} member
 * @param {number} redrivenAt
 * @param {Reasons} reasons
 */
async function latestOfMember(cluster, member, redrivenAt, reasons) {
  const job = await lookup.latest(cluster, member, Deadline.ofTask(undefined));
  if (!job) return member;
  if (!hasEnded(job) || (job.letter && Number(job.letter.ctime) < redrivenAt)) return null;
  reasons.set(job.id, job.ended);
  return job.id;
}

module.exports = { followRedrives, isSuccess };
