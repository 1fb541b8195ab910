// Decides which queues a worker asks for jobs, in which order, and with how many commands.
//
// A GETJOB that does not block makes the node poll the coordinator of every empty queue. So a worker uses blocking
// commands, except where it has seen a backlog.

'use strict';

const { STATE } = require('./internal.js');

/** After a poll has found nothing, so many jobs are fetched by blocking commands before the next poll. */
const JOBS_BETWEEN_POLLS = 16;

/**
 * @callback Fetch Fetches and starts jobs.
 * @param {import('./entries.js').Entry[]} entries
 * @param {number} count
 * @param {'block' | 'poll'} mode
 * @returns {Promise<import('./client.js').Job[]>}
 */

class Fetcher {
  #shares;
  /** @type {Set<string>} The tasks that had jobs in the last reply. */
  #lastServed = new Set();
  /** @type {Set<string>} Queues whose jobs failed since the last success. They come last, so that they cannot starve the others. */
  #failing = new Set();
  /** How many polls are sent together next. It doubles while all of them find a job. */
  #polls = 1;
  #jobsUntilPoll = 1;

  /** @param {import('./shares.js').Shares} shares */
  constructor(shares) {
    this.#shares = shares;
  }

  /**
   * @param {string} queue
   * @param {boolean} hasSucceeded
   */
  record(queue, hasSucceeded) {
    if (!hasSucceeded) this.#failing.add(queue);
    else if (this.#failing.size > 0) this.#failing.clear();
  }

  /**
   * How many single jobs the next GETJOB is to ask for. With one, its order decides.
   *
   * @param {number} reserved
   * @param {number} free
   */
  count(reserved, free) {
    if (this.#lastServed.values().some((task) => this.#shares.isOutnumbered(task, free))) return 1;
    // Chunks take no turns within a reply of single jobs, which would therefore get all slots.
    return this.#shares.hasActiveChunks ? Math.ceil(reserved / 2) : reserved;
  }

  /**
   * Fetches up to `free` jobs.
   *
   * @param {string[]} queues
   * @param {number} free
   * @param {Fetch} fetch
   */
  async next(queues, free, fetch) {
    const order = this.#shares.order(queues);
    if (this.#failing.size > 0) order.sort((a, b) => Number(this.#failing.has(a)) - Number(this.#failing.has(b)));
    const entries = this.#shares.entries(order);
    /** @type {(count: number, mode: 'block' | 'poll') => Promise<number>} */
    const ask = async (count, mode) => {
      const jobs = await fetch(entries, count, mode);
      this.#lastServed = new Set(jobs.map((job) => job[STATE].taskQueue ?? job.queue));
      return jobs.length;
    };
    // With COUNT, queues take turns. Where they have priorities, each job needs a GETJOB of its own.
    const hasPriorities = order.length > 1 && order.some((queue) => this.#shares.of(queue).kind === 'handler');
    if (!hasPriorities) await ask(free, 'block');
    else if (this.#jobsUntilPoll > 0) this.#jobsUntilPoll -= await ask(1, 'block');
    else await this.#poll(Math.min(free, this.#polls), () => ask(1, 'poll'));
  }

  /**
   * @param {number} count
   * @param {() => Promise<number>} poll
   */
  async #poll(count, poll) {
    const results = await Promise.allSettled(Array.from({ length: count }, poll));
    const hasBacklog = results.every((result) => result.status === 'fulfilled' && result.value > 0);
    this.#polls = hasBacklog ? Math.max(this.#polls, 2 * count) : 1;
    if (!hasBacklog) this.#jobsUntilPoll = JOBS_BETWEEN_POLLS;
    for (const result of results) if (result.status === 'rejected') throw result.reason;
  }
}

module.exports = { Fetcher };
