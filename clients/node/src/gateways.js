// Finds a node whose announced address is unreachable through a seed, such as a load balancer.

'use strict';

/** @typedef {import('./connection.js').Address} Address */

/** Connections to a load balancer for each node of the cluster, to find one node. A random choice misses once in 3,000. */
const PROBES_PER_NODE = 8;
/** A seed at which the same node answers so often in a row leads to no other. */
const STICKY_AFTER = 16;
/** The search through a seed ends after so many failed connections in a row. */
const FAILED_PROBES = 3;

class Gateways {
  /** Whether a node was last reached through a seed instead of its announced address. */
  isProxied = false;
  /** @type {Map<Address, { id: string, count: number }>} The node that last answered at each seed, and how often in a row. */
  #streaks = new Map();
  /** @type {Promise<unknown>} Searches take turns: side by side, each could always miss its turn of a round robin. */
  #searching = Promise.resolve();

  /**
   * @param {Address} node
   * @param {{ seeds: Address[], size: number, timeout: number }} cluster
   * @param {(address: Address) => import('./pool.js').Pool} open
   */
  find(node, { seeds, size, timeout }, open) {
    const search = this.#searching.then(async () => {
      for (const seed of seeds) {
        const pool = await this.#probe(seed, node, PROBES_PER_NODE * size, performance.now() + timeout, open);
        this.isProxied ||= pool !== undefined;
        if (pool) return pool;
      }
      return undefined;
    });
    this.#searching = search.catch(() => {});
    return search;
  }

  /**
   * Connects to a seed until `node` answers.
   *
   * @param {Address} seed
   * @param {Address} node
   * @param {number} probes
   * @param {number} deadline
   * @param {(address: Address) => import('./pool.js').Pool} open
   */
  async #probe(seed, node, probes, deadline, open) {
    for (
      let probe = 0, failures = 0;
      probe < probes && failures < FAILED_PROBES && performance.now() < deadline;
      probe++
    ) {
      const pool = open({ ...node, via: seed });
      const id = await pool.greeting.then((reply) => String(reply[1])).catch(() => undefined);
      failures = id === undefined ? failures + 1 : 0;
      const last = this.#streaks.get(seed);
      const count = last && last.id === id ? last.count + 1 : 1;
      if (id !== undefined) this.#streaks.set(seed, { id, count });
      if (id === node.id) return pool;
      pool.close();
      if (count >= STICKY_AFTER) break;
    }
    return undefined;
  }
}

module.exports = { Gateways };
