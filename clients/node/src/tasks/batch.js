// Callbacks, which run when a batch of other jobs has ended. The callback's own job waits, so a batch needs no other state.

'use strict';

const { deliveryNumber } = require('../attempts.js');
const { Snooze } = require('../errors.js');
const { isOutage } = require('../replies.js');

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
 * Throws `Snooze` if a member of the callback's batch has not ended. A member that no node remembers has ended.
 *
 * @param {import('../client.js').Disque} disque
 * @param {import('../attempts.js').Counters} job
 * @param {string[]} ids
 */
async function snoozeUntilEnded(disque, job, ids) {
  /** @type {(some: string[], timeout: number) => Promise<string[]>} */
  const stillOpen = async (some, timeout) =>
    (await disque.wait(some, { timeout })).filter(({ state }) => state === 'open').map(({ id }) => id);
  let why = 'the callback waits for its batch';
  try {
    let open = /** @type {string[]} */ ([]);
    // The last members are the most likely to be unfinished.
    for (let end = ids.length; end > 0 && open.length === 0; end -= CHUNK) {
      open = await stillOpen(ids.slice(Math.max(0, end - CHUNK), end), SHORT_WAIT);
      if (open.length === 0) continue;
      const shown = await disque.show(open[open.length - 1]).catch(() => null);
      if (!shown) open = await stillOpen(open, LONG_WAIT);
    }
    if (open.length === 0) return;
  } catch (error) {
    if (!isOutage(error)) throw error;
    // An outage is no failure of the callback.
    why += `, and cannot check it: ${error}`;
  }
  throw new Snooze(why, { delay: Math.min(LONGEST_PAUSE, PAUSE_STEP * deliveryNumber(job)) });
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

module.exports = { snoozeUntilEnded, GroupQueues };
