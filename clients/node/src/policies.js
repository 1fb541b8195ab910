// Reads queue policies for workers.

'use strict';

const { Refused } = require('./errors.js');
const { isOutage } = require('./replies.js');

/** @typedef {Record<string, string | undefined>} SetFields */

const LIFETIME = 10_000;
/** For so many queues at most, a client remembers something. A task can have a queue for each of its customers. */
const CACHED_QUEUES = 1000;

class PolicyCache {
  #cluster;
  /** @type {Map<string, Promise<SetFields>>} */
  #policies = new Map();
  #clearedAt = -Infinity;

  /** @param {import('./cluster.js').Cluster} cluster */
  constructor(cluster) {
    this.#cluster = cluster;
  }

  /** @param {string} queue */
  of(queue) {
    if (performance.now() - this.#clearedAt > LIFETIME) this.clear();
    let policy = this.#policies.get(queue);
    if (!policy) {
      if (this.#policies.size >= CACHED_QUEUES) this.clear();
      this.#policies.set(queue, (policy = this.#read(queue)));
    }
    return policy;
  }

  clear() {
    this.#policies.clear();
    this.#clearedAt = performance.now();
  }

  /**
   * @param {string} queue
   * @returns {Promise<SetFields>}
   */
  async #read(queue) {
    try {
      /** @type {Buffer[][]} */
      const rows = await this.#cluster.send(['QCONF', 'GET', queue], { lane: 'pipeline', repeatable: true });
      return Object.fromEntries(rows.map((row) => row.map(String)).filter(([, , origin]) => origin !== 'default'));
    } catch (error) {
      // The user may not read policies.
      if (error instanceof Refused && !isOutage(error)) return {};
      this.#policies.delete(queue);
      throw error;
    }
  }
}

module.exports = { CACHED_QUEUES, PolicyCache };
