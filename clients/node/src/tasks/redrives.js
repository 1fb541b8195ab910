// Follows the failed members of a callback to the jobs that redrives have made of them. The IDs of a dead letter and of
// its redriven job derive from the job's ID, so they can be looked up.

'use strict';

const { Deadline } = require('../deadline.js');
const { Refused } = require('../errors.js');
const { deadLetterId, isJobId, movedId } = require('../ids.js');
const { hasEnded, showAnywhere } = require('./handle.js');

/**
 * @typedef {import('../cluster.js').Cluster} Cluster
 * @typedef {import('./body.js').Batch} Batch
 * @typedef {Map<string, string | undefined>} Reasons How each member has ended, by its ID. That of an unknown job is missing.
 */

/** The search for a member stops after this many redrives in a row of which no node knows. */
const MAX_UNKNOWN_REDRIVES = 3;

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
  const own = await show(cluster, callback);
  const redrivenAt = own?.redriven ? Number(own.ctime) : 0;
  if (!onlyIfSucceeded && !redrivenAt) return members;
  const followed = [...members];
  for (const [at, [queue, id]] of members.entries()) {
    const latest = mayBeRedriven(id) ? await latestJob(cluster, id, onlyIfSucceeded ? redrivenAt : 0, reasons) : id;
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
async function latestJob(cluster, member, redrivenAt, reasons) {
  let [id, latest, unknown] = [member, member, 0];
  while (unknown < MAX_UNKNOWN_REDRIVES) {
    const letter = await show(cluster, deadLetterId(id));
    if (letter && !hasEnded(letter)) {
      reasons.set(id, 'dead');
      return Number(letter.ctime) >= redrivenAt ? id : null;
    }
    id = movedId(deadLetterId(id));
    const shown = await show(cluster, id);
    if (!shown?.redriven) {
      unknown++;
      continue;
    }
    if (!shown.ended) return null;
    [latest, unknown] = [id, 0];
    reasons.set(id, shown.ended);
    if (shown.ended !== 'dead') break;
  }
  return latest;
}

/**
 * Finds a job on any node. One that this user may not read counts as unknown.
 *
 * @param {Cluster} cluster
 * @param {string} id
 */
async function show(cluster, id) {
  try {
    return (await showAnywhere(cluster, id, Deadline.ofTask(undefined))).shown;
  } catch (error) {
    if (error instanceof Refused && ['NOPERM', 'ERR'].includes(error.code)) return null;
    throw error;
  }
}

module.exports = { followRedrives, isSuccess };
