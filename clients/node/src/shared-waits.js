// Lets the waits that get no connection of their own share one WAITJOB … ANY.
//
// A job cannot join a command that is open, so it waits for the next one, for a second at most.

'use strict';

const { atMost, sleep } = require('./timing.js');

/**
 * @typedef {import('./cluster.js').Cluster} Cluster
 * @typedef {{ id: string, wake: (value?: unknown) => void, row?: any[] }} Wait
 */

/** The timeout of one command. A cluster needs most of it to find that no node knows a job. */
const TURN = 1000;
/** The pause after a command, for each job that it has named. A stream of ends would otherwise cost a reply of all jobs each. */
const REST_PER_JOB = 0.05;

class SharedWaits {
  #cluster;
  /** @type {Set<Wait>} */
  #waits = new Set();
  #isRunning = false;

  /** @param {Cluster} cluster */
  constructor(cluster) {
    this.#cluster = cluster;
  }

  /**
   * Resolves to the job's row once it has ended or is unknown. Resolves to nothing at `until`, if the signal aborts, or if the
   * shared command fails, since the cause may be another job. The caller then asks by itself.
   *
   * @param {string} id
   * @param {number} until On the clock of `performance.now()`.
   * @param {AbortSignal} [signal]
   * @returns {Promise<any[] | undefined>}
   */
  async wait(id, until, signal) {
    const { promise, resolve } = Promise.withResolvers();
    /** @type {Wait} */
    const wait = { id, wake: resolve };
    this.#waits.add(wait);
    if (!this.#isRunning) void this.#run();
    await atMost(promise, until - performance.now(), signal);
    this.#waits.delete(wait);
    return wait.row;
  }

  async #run() {
    this.#isRunning = true;
    while (this.#waits.size > 0) {
      const waits = [...this.#waits];
      const rows = await this.#ask(waits).catch(() => undefined);
      for (const [at, wait] of waits.entries()) {
        if (String(rows?.[at][1]) === 'open') continue;
        this.#waits.delete(wait);
        wait.row = rows?.[at];
        wait.wake();
      }
      await sleep(REST_PER_JOB * this.#waits.size);
    }
    this.#isRunning = false;
  }

  /** @param {Wait[]} waits */
  #ask(waits) {
    const words = ['WAITJOB', 'TIMEOUT', TURN, 'ANY', ...waits.map(({ id }) => id)];
    return this.#cluster.send(words, { lane: 'blocking', patience: TURN, repeatable: true });
  }
}

module.exports = { SharedWaits };
