// Decides which queues a worker asks for jobs, in which order, and with how many commands.
//
// A GETJOB that does not block makes the node poll the coordinator of every empty queue. So a worker uses blocking
// commands, except where it has seen a backlog.

'use strict';

/** After a poll has found nothing, so many jobs are fetched by blocking commands before the next poll. */
const JOBS_BETWEEN_POLLS = 16;

/** @typedef {{ handlers: string[], tasks: string[] }} Queues Those of handlers are in the order of their priority. */
/** @typedef {(a: string, b: string) => number} Comparison */

/**
 * @callback Fetch Fetches and starts jobs.
 * @param {string[]} queues
 * @param {number} count
 * @param {'block' | 'poll'} mode
 * @returns {Promise<{ queue: string }[]>}
 */

class Fetcher {
  /** @type {Map<string, number>} The number of the latest job from each queue. */
  #lastTurns = new Map();
  #jobs = 0;
  /** @type {Set<string>} Queues whose jobs failed since the last success. They come last, so that they cannot starve the others. */
  #failing = new Set();
  /** How many polls are sent together next. It doubles while all of them find a job. */
  #polls = 1;
  #jobsUntilPoll = 1;

  /**
   * @param {string} queue
   * @param {boolean} hasSucceeded
   */
  record(queue, hasSucceeded) {
    if (!hasSucceeded) this.#failing.add(queue);
    else if (this.#failing.size > 0) this.#failing.clear();
  }

  /**
   * Fetches up to `free` jobs.
   *
   * @param {Queues} queues
   * @param {number} free
   * @param {Fetch} fetch
   * @param {Comparison} [byShare]
   */
  async next(queues, free, fetch, byShare = () => 0) {
    const order = this.#order(queues, byShare);
    // The server reads `FROM pattern NAME` as a pattern, unless a third word follows.
    if (order.length === 2 && /^pattern$/i.test(order[0])) order.push(order[1]);
    /** @type {(count: number, mode: 'block' | 'poll') => Promise<number>} */
    const ask = async (count, mode) => {
      const jobs = await fetch(order, count, mode);
      for (const { queue } of jobs) this.#lastTurns.set(queue, ++this.#jobs);
      return jobs.length;
    };
    // With COUNT, queues take turns. Where they have priorities, each job needs a GETJOB of its own.
    if (queues.handlers.length === 0 || order.length === 1) await ask(free, 'block');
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

  /**
   * Among tasks with the same share, the one whose last turn is the longest ago comes first.
   *
   * @param {Queues} queues
   * @param {Comparison} byShare
   */
  #order({ handlers, tasks }, byShare) {
    const byTurn = tasks.toSorted((a, b) => (this.#lastTurns.get(a) ?? 0) - (this.#lastTurns.get(b) ?? 0));
    return [...handlers, ...byTurn.sort(byShare)].sort(
      (a, b) => Number(this.#failing.has(a)) - Number(this.#failing.has(b)),
    );
  }
}

module.exports = { Fetcher };
