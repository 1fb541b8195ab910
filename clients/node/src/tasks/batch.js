// Callbacks, which run when a batch of other jobs has ended. The server has usually held the callback until then
// (see after.js). Otherwise its worker snoozes it.

'use strict';

const { HELD_BY_SERVER } = require('../after.js');
const { deliveryNumber } = require('../attempts.js');
const { GiveUp, Snooze, Unsupported } = require('../errors.js');
const { CLUSTER } = require('../internal.js');
const { possiblyUnfinished } = require('../job-lookup.js');
const { withCall } = require('../options.js');
const { hasEnded, isOutage } = require('../replies.js');
const { followRedrives, isSuccess } = require('./redrives.js');

/**
 * @typedef {import('../client.js').Disque} Disque
 * @typedef {import('../client.js').Job} Job
 * @typedef {import('./body.js').Batch} Batch
 * @typedef {import('./redrives.js').Reasons} Reasons
 * @typedef {{ reasons: Reasons, successors: Map<string, string> }} Ends What is known of the jobs that a callback waits for.
 */

const HOW_TO_RUN = 'A callback that must run anyway needs onlyIfSucceeded: false';
/** How many members one WAITJOB names. */
const CHUNK = 500;
const SHORT_WAIT = 50;
/** Long enough for a cluster to find that no node knows a job. */
const LONG_WAIT = 2000;
/** The pause between two checks grows by this step, up to the limit. */
const PAUSE_STEP = 200;
const LONGEST_PAUSE = 5000;
/** A producer remembers the queues of so many groups. */
const REMEMBERED_GROUPS = 1000;

/**
 * Throws `Snooze` if a member of the callback's batch has not ended, and `GiveUp` if the callback must never run. A member that
 * no node remembers has ended. Resolves to the members, with the latest job of each redriven one.
 *
 * @param {Disque} disque
 * @param {Job} job
 * @param {Batch} batch
 */
async function checkBatch(disque, job, batch) {
  let why = 'the callback waits for its batch';
  try {
    const found = await followMembers(disque, job, batch);
    if (found) {
      requireSuccess({ ...batch, members: found.members }, found.reasons);
      return found.members;
    }
  } catch (error) {
    if (!isOutage(error) && !(error instanceof Unsupported)) throw error;
    // An outage, or a node that is too old, is no failure of the callback.
    why += `, and cannot check it: ${error}`;
  }
  throw new Snooze(why, { delay: Math.min(LONGEST_PAUSE, PAUSE_STEP * deliveryNumber(job)) });
}

/**
 * Resolves to the members, and to how the last successor of each has ended. Resolves to null if the callback has to wait.
 *
 * @param {Disque} disque
 * @param {Job} job
 * @param {Batch} batch
 */
async function followMembers(disque, job, batch) {
  /** @type {Ends} */
  const ends = { reasons: new Map(), successors: new Map() };
  /** @type {Reasons} */
  const reasons = new Map();
  /** @type {Batch['members'] | undefined} */
  let members;
  // The next generation has the successors of these jobs. `at` is the position of their member.
  for (let generation = batch.members.map((member, at) => ({ member, at })); generation.length > 0;) {
    const latest = await latestJobs(disque, job, { ...batch, members: generation.map(({ member }) => member) }, ends);
    if (!latest) return null;
    const own = (members ??= latest);
    generation = generation.flatMap(({ member: [queue, id], at }, index) => {
      const [, last] = latest[index];
      reasons.set(own[at][1], ends.reasons.get(last));
      // Whether a redriven job has a successor is yet to be asked.
      const next = last === id ? ends.successors.get(id) : isSuccess(ends.reasons.get(last)) && last;
      return next && next !== job.id ? [{ member: /** @type {[string, string]} */ ([queue, next]), at }] : [];
    });
  }
  return { members: members ?? [], reasons };
}

/**
 * Resolves to the latest job that redrives have made of each member, or to null if the callback has to wait.
 *
 * @param {Disque} disque
 * @param {Job} job
 * @param {Batch} batch
 * @param {Ends} ends
 */
async function latestJobs(disque, job, batch, ends) {
  const ids = batch.members.map(([, id]) => id);
  // The last members are the most likely to be unfinished.
  for (let end = ids.length; end > 0; end -= CHUNK)
    if (!(await haveEnded(disque, job, batch, ids.slice(Math.max(0, end - CHUNK), end), ends))) return null;
  return followRedrives(disque[CLUSTER], job.id, batch, ends.reasons);
}

/**
 * Records how these jobs have ended. In a cluster, WAITJOB needs most of a second to tell a forgotten job from an
 * open one. SHOW is quicker.
 *
 * @param {Disque} disque
 * @param {Job} job
 * @param {Batch} batch
 * @param {string[]} ids
 * @param {Ends} ends
 */
async function haveEnded(disque, job, { onlyIfSucceeded }, ids, { reasons, successors }) {
  /** @type {(some: string[], timeout: number) => Promise<string[]>} */
  const stillOpen = async (some, timeout) => {
    const ends = await disque.wait(some, withCall({ timeout }, { successors }));
    for (const { id, reason } of ends) reasons.set(id, reason);
    return ends.filter(({ state }) => state === 'open').map(({ id }) => id);
  };
  let open = await stillOpen(ids, SHORT_WAIT);
  if (open.length === 0) return true;
  const wasHeld = HELD_BY_SERVER in job.attributes;
  // When the server releases a callback, the end of the last member may still be on its way to this node.
  if (!wasHeld || deliveryNumber(job) > 1) {
    const shown = await disque.show(open[open.length - 1]).catch(() => null);
    if (shown && !hasEnded(shown)) return false;
  }
  // SHOW can miss a job that moves between nodes, so it only confirms what the server has concluded.
  if (wasHeld && !onlyIfSucceeded) open = await possiblyUnfinished(disque[CLUSTER], open);
  return (await stillOpen(open, LONG_WAIT)).length === 0;
}

/**
 * Throws `GiveUp` if the callback needs all members to have succeeded, and one has not or is not known.
 *
 * @param {Batch} batch
 * @param {Reasons} reasons
 */
function requireSuccess({ members, onlyIfSucceeded }, reasons) {
  if (!onlyIfSucceeded) return;
  for (const [queue, id] of members) {
    const reason = reasons.get(id);
    if (reason && !isSuccess(reason))
      throw new GiveUp(`the member ${id} of ${queue} has not succeeded: ${reason}. ${HOW_TO_RUN}`);
  }
  for (const [queue, id] of members) {
    if (!reasons.get(id))
      throw new GiveUp(
        `the outcome of the member ${id} of ${queue} is not known; its keep time may have passed. ${HOW_TO_RUN}`,
      );
  }
}

/** The queues in which a producer has used its latest groups. The server's barrier waits only within its own queue. */
class GroupQueues {
  /** @type {Map<string, Set<string>>} From the least recently used. */
  #groups = new Map();

  /**
   * @param {string} group
   * @param {string} queue
   */
  add(group, queue) {
    const queues = this.#groups.get(group) ?? new Set();
    this.#groups.delete(group);
    this.#groups.set(group, queues.add(queue));
    const [oldest] = this.#groups.keys();
    if (this.#groups.size > REMEMBERED_GROUPS) this.#groups.delete(oldest);
  }

  /** @param {string} group */
  of(group) {
    return [...(this.#groups.get(group) ?? [])];
  }
}

module.exports = { checkBatch, requireSuccess, GroupQueues };
