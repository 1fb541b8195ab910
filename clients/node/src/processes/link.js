// A worker's side of the connection to its supervisor.
//
// The worker reports each job before the job can run, so the supervisor knows what to give back if the process dies.

'use strict';

const { knownNodes } = require('../portable.js');

/**
 * @typedef {{ id: string, queue: string, token: number, isTask: boolean }} HeldJob
 * @typedef {(
 *   | { type: 'ready', connection?: import('../portable.js').Connection, grace: number }
 *   | { type: 'scheduled' }
 *   | { type: 'nodes', known: import('../portable.js').KnownNode[] }
 *   | { type: 'hold', jobs: HeldJob[] }
 *   | { type: 'begin', id: string, timeLimit?: number, isAlone: boolean }
 *   | { type: 'end', id: string }
 *   | { type: 'stuck', id: string }
 *   | { type: 'release', id: string, token: number }
 *   | { type: 'retire', why: string }
 *   | { type: 'fail' }
 * )} Report
 *   `hold` and `release` enclose the lease of a job. `begin` and `end` enclose a handler that has a time limit or runs alone.
 *   `stuck` replaces `end` if the handler ignores its time limit. After `retire` the process fetches no more jobs.
 */

class SupervisorLink {
  /** How many more jobs this process may fetch. */
  quota;
  #maxTasks;
  #maxMemory;
  /** @type {unknown} The list of members that was last reported. The client replaces it whenever it asks the cluster. */
  #members;

  /** @param {{ maxTasks?: number, maxMemory?: number, appliesSchedules: boolean }} settings */
  constructor({ maxTasks = Infinity, maxMemory, appliesSchedules }) {
    this.quota = this.#maxTasks = maxTasks;
    this.#maxMemory = maxMemory;
    this.appliesSchedules = appliesSchedules;
  }

  /**
   * Resolves when the report has left the process, or the supervisor has gone.
   *
   * @param {Report} report
   * @returns {Promise<unknown>}
   */
  send(report) {
    return new Promise((resolve) => process.send?.({ disque: report }, resolve));
  }

  /** @param {import('../cluster.js').Cluster} cluster */
  shareNodes(cluster) {
    if (cluster.members !== this.#members) this.send({ type: 'nodes', known: knownNodes(cluster) });
    this.#members = cluster.members;
  }

  /** @param {HeldJob[]} jobs */
  async hold(jobs) {
    if (jobs.length === 0) return;
    if (jobs.length >= this.quota) this.retire(`it has fetched ${this.#maxTasks} jobs`);
    else this.quota -= jobs.length;
    await this.send({ type: 'hold', jobs });
  }

  /** @param {{ id: string, token: number }} job */
  release({ id, token }) {
    this.send({ type: 'release', id, token });
    if (this.#maxMemory === undefined) return;
    const used = process.memoryUsage.rss();
    if (used > this.#maxMemory) this.retire(`it uses ${Math.round(used / 2 ** 20)} MB of memory`);
  }

  /** The supervisor answers by stopping the worker. @param {{ id: string }} job */
  stuck({ id }) {
    this.quota = 0;
    this.send({ type: 'stuck', id });
  }

  /** Asks for a replacement. The worker finishes its jobs, and then stops. @param {string} why */
  retire(why) {
    if (this.quota > 0) this.send({ type: 'retire', why });
    this.quota = 0;
  }
}

module.exports = { SupervisorLink };
