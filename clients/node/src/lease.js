// Renews the lease of a running job, and finds out when the job was cancelled or the lease is lost.

import { Refused } from './errors.js';
import { fields } from './replies.js';
import { startTimer } from './timing.js';

/** @typedef {import('./connection.js').Address} Address */

/** Shorter jobs cost no WORKING. The reply to the first one gives the length of the lease. */
const FIRST_RENEWAL = 400;
/** The longest wait after a renewal that failed. */
const RETRY = 500;
/** The lease counts as lost after this time if no node ever confirms its length. */
const ASSUMED_LEASE = 30_000;

/** The lowest bit of an ID is set if the job can be delivered again. @param {string} id */
export const isAtLeastOnce = (id) => Number.parseInt(id.slice(-1), 16) % 2 === 1;

/**
 * @param {unknown} error
 * @param {string[]} codes
 */
const hasCode = (error, ...codes) => error instanceof Refused && codes.includes(error.code);

/**
 * @typedef {object} Holder
 * @property {string} id
 * @property {number} token
 * @property {Address} node The node that last confirmed the lease; renewals update it.
 * @property {(reason: 'cancelled' | 'lease-lost') => void} lose
 * @property {(error: unknown) => void} report
 */

export class Lease {
  #cluster;
  #holder;
  #interval;
  /** @type {number | undefined} In milliseconds; 0 for a job that is delivered at most once. */
  #length;
  /** Plain WORKING is refused after half of the job's TTL; from then on the length must be named. */
  #isLate = false;
  #isFailing = false;
  #isStopped = false;
  #next;
  /** @type {NodeJS.Timeout | undefined} */
  #expiry;
  /** @type {AbortController | undefined} Created by the first renewal, because it costs more than a short job. */
  #stopping;

  /**
   * @param {import('./cluster.js').Cluster} cluster
   * @param {Holder} holder
   * @param {number} interval The longest time between renewals.
   */
  constructor(cluster, holder, interval) {
    this.#cluster = cluster;
    this.#holder = holder;
    this.#interval = interval;
    this.#next = startTimer(() => this.#renew(), Math.min(FIRST_RENEWAL, interval));
  }

  /** No WORKING is sent after this. One that followed a NACK would take the job out of its queue. */
  stop() {
    this.#isStopped = true;
    this.#stopping?.abort();
    clearTimeout(this.#next);
    clearTimeout(this.#expiry);
  }

  async #renew() {
    if (!this.#stopping) this.#expireIn(ASSUMED_LEASE);
    this.#stopping ??= new AbortController();
    let wait = this.#interval;
    try {
      await this.#renewAnywhere();
      this.#isFailing = false;
    } catch (error) {
      if (this.#isStopped) return;
      if (hasCode(error, 'CANCELLED', 'ACKED', 'NOJOB', 'STALE')) {
        this.stop();
        return this.#holder.lose(hasCode(error, 'CANCELLED') ? 'cancelled' : 'lease-lost');
      }
      const isHarmless = hasCode(error, 'TOOLATE') && !isAtLeastOnce(this.#holder.id);
      if (!this.#isFailing && !isHarmless) this.#holder.report(error);
      this.#isFailing = true;
      if (!(error instanceof Refused)) wait = Math.min(wait, RETRY);
    }
    if (!this.#isStopped) this.#next = startTimer(() => this.#renew(), Math.min(wait, (this.#length || Infinity) / 3));
  }

  /** Only nodes with a replica can renew. Rejects with NOJOB or STALE only if every node answers so. */
  async #renewAnywhere() {
    let failure;
    for (const node of this.#cluster.nodes(this.#holder.node)) {
      try {
        await this.#renewAt(node);
        this.#holder.node = node;
        return;
      } catch (error) {
        if (this.#isStopped || hasCode(error, 'CANCELLED', 'ACKED', 'TOOLATE')) throw error;
        failure = hasCode(error, 'NOJOB', 'STALE') ? (failure ?? error) : error;
      }
    }
    throw failure;
  }

  /**
   * @param {Address} node
   * @returns {Promise<void>}
   */
  async #renewAt(node) {
    const { id, token } = this.#holder;
    const send = (/** @type {(string | number)[]} */ ...words) => this.#cluster.sendTo(node, words, this.#stopping?.signal);
    const fence = token ? ['TOKEN', token] : [];
    try {
      // Servers up to 0.2.0 do not accept FOR and TOKEN together.
      const seconds = await send('WORKING', id, ...(this.#isLate ? ['FOR', `${this.#length}ms`] : fence));
      if (!this.#isLate) this.#length = 1000 * Number(seconds);
      this.#expireIn(this.#length ?? 0);
    } catch (error) {
      if (this.#isLate || !hasCode(error, 'TOOLATE') || !isAtLeastOnce(id)) throw error;
      if (this.#length === undefined) {
        const shown = fields(await send('SHOW', id).catch(() => null));
        this.#length = shown ? 1000 * Math.max(1, Number(shown.retry)) : ASSUMED_LEASE;
        // A longer time belongs to the lease of another worker.
        this.#expireIn(Math.min(this.#length, shown?.['next-requeue-within'] ?? Infinity));
      }
      this.#isLate = true;
      await this.#renewAt(node);
    }
  }

  /** Renewals continue after the expiry, since they may still prevent a second run. @param {number} ms */
  #expireIn(ms) {
    clearTimeout(this.#expiry);
    if (this.#isStopped || !isAtLeastOnce(this.#holder.id)) return;
    this.#expiry = startTimer(() => this.#holder.lose('lease-lost'), ms);
  }
}
