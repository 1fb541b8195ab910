// Remembers for ten seconds which fields of a queue's policy are set, since tasks let those win over their own defaults.

'use strict';

const { Deadline } = require('./deadline.js');
const { Refused } = require('./errors.js');
const { isOutage } = require('./replies.js');
const { warnOfLostPolicy } = require('./tasks/lost-policy.js');
const { declaredTaskOf } = require('./tasks/partitions.js');

/** @typedef {Record<string, string | undefined>} SetFields */

const LIFETIME = 10_000;
/** For so many queues at most, a client remembers something. A task can have a queue for each of its customers. */
const CACHED_QUEUES = 1000;

class PolicyCache {
  #cluster;
  /** @type {Map<string, { policy: Promise<SetFields>, isDone: boolean }>} */
  #policies = new Map();
  #clearedAt = -Infinity;
  /** @type {Set<string>} */
  #checkedTasks = new Set();

  /** @param {import('./cluster.js').Cluster} cluster */
  constructor(cluster) {
    this.#cluster = cluster;
  }

  /**
   * @param {string} queue
   * @param {Deadline} [deadline]
   */
  of(queue, deadline) {
    if (performance.now() - this.#clearedAt > LIFETIME) this.clear();
    let entry = this.#policies.get(queue);
    if (!entry) {
      if (this.#policies.size >= CACHED_QUEUES) this.clear();
      // Other calls share the lookup, so this one's signal must not end it.
      const lookup = {
        isDone: false,
        policy: this.#read(queue, deadline && new Deadline(deadline.length, { isOfTask: true })),
      };
      lookup.policy.then(
        () => (lookup.isDone = true),
        () => {},
      );
      this.#policies.set(queue, (entry = lookup));
    }
    return entry.isDone ? entry.policy : this.#cluster.within(deadline, entry.policy);
  }

  /**
   * Warns once if the task has lost a part of its policy by becoming partitioned. Never rejects.
   *
   * @param {string} task
   * @param {Deadline} [deadline]
   */
  async checkPartitioned(task, deadline) {
    if (this.#checkedTasks.has(task)) return;
    this.#checkedTasks.add(task);
    await warnOfLostPolicy(task, (queue) => this.#rows(queue, deadline));
  }

  clear() {
    this.#policies.clear();
    this.#clearedAt = performance.now();
  }

  /**
   * @param {string} queue
   * @param {Deadline} [deadline]
   * @returns {Promise<SetFields>}
   */
  async #read(queue, deadline) {
    try {
      const [rows, task] = [await this.#rows(queue, deadline), declaredTaskOf(queue)];
      if (task) await this.checkPartitioned(task, deadline);
      return Object.fromEntries(rows.filter(([, , origin]) => origin !== 'default'));
    } catch (error) {
      // The user may not read policies, or the server has none.
      if (error instanceof Refused && !isOutage(error)) return {};
      this.#policies.delete(queue);
      throw error;
    }
  }

  /**
   * @param {string} queue
   * @param {Deadline} [deadline]
   */
  async #rows(queue, deadline) {
    /** @type {Buffer[][]} */
    const rows = await this.#cluster.send(['QCONF', 'GET', queue], { lane: 'pipeline', repeatable: true, deadline });
    return rows.map((row) => row.map(String));
  }
}

module.exports = { CACHED_QUEUES, PolicyCache };
