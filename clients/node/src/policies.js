// Reads queue policies for workers, and sends the defaults of tasks in the form that the server knows.

'use strict';

const { Deadline } = require('./deadline.js');
const { Refused, ReplyLost } = require('./errors.js');
const { isJobId, ttlMinutes } = require('./ids.js');
const { CALL, DEFAULTS } = require('./internal.js');
const { given } = require('./options.js');
const { isOutage } = require('./replies.js');
const { milliseconds } = require('./words.js');

/** @typedef {Record<string, string | undefined>} SetFields */

const LIFETIME = 10_000;
/** For so many queues at most, a client remembers something. A task can have a queue for each of its customers. */
const CACHED_QUEUES = 1000;
/** How long a job may wait after it is due on a server of 0.12.0, where one without a TTL would expire after a day. */
const OLD_SERVER_TTL = 30 * 86_400_000;

class PolicyCache {
  #cluster;
  /** @type {Map<string, { policy: Promise<SetFields>, isDone: boolean }>} */
  #policies = new Map();
  #clearedAt = -Infinity;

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
   * Calls `send` with the options, in which a server of 0.12.0 must find no default.
   *
   * @template T
   * @param {string} queue
   * @param {Record<string | symbol, any>} options
   * @param {(options: any) => Promise<T>} send
   * @returns {Promise<T>}
   */
  async withDefaults(queue, options, send) {
    const [cluster, deadline] = [this.#cluster, options[CALL]?.deadline];
    if (options.cost != null || options.costs) send = needingCosts(cluster, send);
    if (!options[DEFAULTS]) return send(options);
    // The handshake shows the version.
    if (!cluster.hasMetNode)
      await cluster.send(['HELLO'], { lane: 'pipeline', repeatable: true, deadline }).catch(unlessLost);
    if (!cluster.needsTtl) {
      try {
        return await send(options);
      } catch (error) {
        // It may have gone to an older node, which the client has only now met.
        if (!(error instanceof Refused && error.code === 'ERR' && cluster.needsTtl)) throw error;
      }
    }
    return send(given(forOldServer(options, await this.of(queue, deadline))));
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
      /** @type {Buffer[][]} */
      const rows = await this.#cluster.send(['QCONF', 'GET', queue], { lane: 'pipeline', repeatable: true, deadline });
      return Object.fromEntries(rows.map((row) => row.map(String)).filter(([, , origin]) => origin !== 'default'));
    } catch (error) {
      // The user may not read policies, or the server has none.
      if (error instanceof Refused && !isOutage(error)) return {};
      this.#policies.delete(queue);
      throw error;
    }
  }
}

/**
 * Explains the syntax error with which a server of 0.12.0 refuses a cost.
 *
 * @template T
 * @param {import('./cluster.js').Cluster} cluster
 * @param {(options: any) => Promise<T>} send
 * @returns {(options: any) => Promise<T>}
 */
const needingCosts = (cluster, send) => (options) =>
  send(options).catch((error) => {
    if (!(error instanceof Refused && cluster.needsTtl && error.message.includes('syntax error'))) throw error;
    throw new Refused('ERR a job with a cost needs servers of 0.13.0 or later');
  });

/** A lost reply must not say that a job may exist. @param {unknown} error */
function unlessLost(error) {
  if (!(error instanceof ReplyLost)) throw error;
}

/**
 * Turns the defaults that the policy leaves into the job's own options. Attempts and backoff are left to workers.
 *
 * @param {Record<string | symbol, any>} options
 * @param {SetFields} policy
 */
function forOldServer(options, policy) {
  const { [DEFAULTS]: defaults, ...own } = options;
  if (defaults.keep && policy.keep === undefined) own.keep = defaults.keep;
  const tenth = (own.ttl ?? (milliseconds(policy.ttl ?? '') || Infinity)) / 10;
  if (defaults.retry)
    own.retry = /^\d/.test(policy.retry ?? '')
      ? milliseconds(String(policy.retry))
      : Math.min(defaults.retry, Math.max(1000, tenth));
  if (own.retry === 0) own.replicate ??= 1;
  /** @type {string[]} A callback must outlast its members. */
  const members = options[CALL]?.memberIds ?? [];
  const wait = 60_000 * members.filter(isJobId).reduce((longest, id) => Math.max(longest, ttlMinutes(id)), 0);
  if (defaults.ttl && policy.ttl === undefined) own.ttl = OLD_SERVER_TTL + wait + Number(own.delay ?? 0);
  return own;
}

module.exports = { CACHED_QUEUES, PolicyCache };
