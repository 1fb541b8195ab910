// Remembers for ten seconds which fields of a queue's policy are set, since tasks let those win over their own defaults.

'use strict';

const { Refused } = require('./errors.js');
const { isOutage } = require('./replies.js');

/** @typedef {Record<string, string | undefined>} SetFields */

const LIFETIME = 10_000;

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
    const policy = this.#policies.get(queue) ?? this.#read(queue);
    this.#policies.set(queue, policy);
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
      // The user may not read policies, or the server has none.
      if (error instanceof Refused && !isOutage(error)) return {};
      this.#policies.delete(queue);
      throw error;
    }
  }
}

module.exports = { PolicyCache };
