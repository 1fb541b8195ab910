// Renews the lease of a running job, and finds out when the job was cancelled or the lease is lost.

'use strict';

const { Refused } = require('./errors.js');
const { isAtLeastOnce } = require('./ids.js');
const { fields } = require('./replies.js');
const { startTimer } = require('./timing.js');

/** @typedef {import('./connection.js').Address} Address */

/** Shorter jobs cost no WORKING. The reply to the first one gives the length of the lease. */
const FIRST_RENEWAL = 400;
/** Progress reports within this time share one renewal. */
const PROGRESS_DELAY = 400;
/** The longest wait after a renewal that failed. */
const RETRY = 500;
/** The lease counts as lost after this time if no node ever confirms its length. */
const ASSUMED_LEASE = 30_000;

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
 * @property {() => void} onProgress
 */

class Lease {
  #cluster;
  #holder;
  #interval;
  #keeper;
  /** @type {number | undefined} In milliseconds; 0 for a job that is delivered at most once. */
  #length;
  /** Whether renewals name the length: after half of the job's TTL, when plain WORKING is refused. */
  #namesLength = false;
  #isFailing = false;
  #isStopped = false;
  /** Whether a node has refused the token. Renewals then pause until the worker gets the job again. */
  #isRefused = false;
  /** @type {string | undefined} The handler's latest report, which every renewal carries. */
  #progress;
  /** @type {NodeJS.Timeout | undefined} */
  #next;
  /** When `#next` fires; in the past during a renewal. */
  #due = 0;
  /** @type {NodeJS.Timeout | undefined} */
  #expiry;
  /** @type {AbortController | undefined} Created by the first renewal, because it costs more than a short job. */
  #stopping;

  /**
   * @param {import('./cluster.js').Cluster} cluster
   * @param {Holder} holder
   * @param {number} interval The longest time between renewals.
   * @param {import('./lease-keeper.js').LeaseKeeper} [keeper] Renews the lease while the event loop is blocked.
   */
  constructor(cluster, holder, interval, keeper) {
    this.#cluster = cluster;
    this.#holder = holder;
    this.#interval = interval;
    this.#renewIn(Math.min(FIRST_RENEWAL, interval));
    this.#keeper = keeper;
    keeper?.keep(holder);
  }

  /** Continues with the holder's new token, after the same worker has fetched the job again. */
  redelivered() {
    if (this.#isStopped) return;
    this.#keeper?.keep(this.#holder);
    if (this.#isRefused) this.#renewIn(0);
    this.#isRefused = false;
  }

  /** Brings the next renewal forward, for a progress report. @param {string} text */
  report(text) {
    this.#progress = text;
    this.#holder.onProgress();
    if (this.#due > performance.now() + PROGRESS_DELAY) this.#renewIn(PROGRESS_DELAY);
  }

  /** Never rejects. */
  async renewNow() {
    clearTimeout(this.#next);
    if (!this.#isStopped && !this.#isRefused) await this.#renew();
  }

  /** @param {number} ms */
  #renewIn(ms) {
    clearTimeout(this.#next);
    if (this.#isStopped) return;
    this.#due = performance.now() + ms;
    this.#next = startTimer(() => this.#renew(), ms);
  }

  /** No WORKING is sent after this. One that followed a NACK would take the job out of its queue. */
  stop() {
    this.#isStopped = true;
    this.#keeper?.stopRenewing(this.#holder);
    this.#stopping?.abort();
    clearTimeout(this.#next);
    clearTimeout(this.#expiry);
  }

  async #renew() {
    if (!this.#stopping) this.#expireIn(ASSUMED_LEASE);
    this.#stopping ??= new AbortController();
    let wait = this.#interval;
    const [reported, { token }] = [this.#progress, this.#holder];
    try {
      await this.#renewAnywhere();
      this.#isFailing = false;
    } catch (error) {
      if (this.#isStopped) return;
      if (hasCode(error, 'CANCELLED', 'ACKED', 'NOJOB', 'STALE')) {
        // The refusal may concern only the previous delivery.
        if (this.#holder.token !== token) return this.#renewIn(0);
        this.#isRefused = true;
        this.#keeper?.stopRenewing(this.#holder);
        clearTimeout(this.#expiry);
        return this.#holder.lose(hasCode(error, 'CANCELLED') ? 'cancelled' : 'lease-lost');
      }
      const isHarmless = hasCode(error, 'TOOLATE') && !isAtLeastOnce(this.#holder.id);
      if (!this.#isFailing && !isHarmless) this.#holder.report(error);
      this.#isFailing = true;
      if (!(error instanceof Refused)) wait = Math.min(wait, RETRY);
    }
    if (this.#progress !== reported) wait = Math.min(wait, PROGRESS_DELAY);
    this.#renewIn(Math.min(wait, (this.#length || Infinity) / 3));
  }

  /** Rejects with NOJOB or STALE only if every node answers so: a node says that too if it cannot reach a holder. */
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
    const { id } = this.#holder;
    try {
      const seconds = await this.#working(node);
      if (!this.#namesLength) this.#length = 1000 * Number(seconds);
      this.#expireIn(this.#length ?? 0);
    } catch (error) {
      if (this.#namesLength || !hasCode(error, 'TOOLATE') || !isAtLeastOnce(id)) throw error;
      if (this.#length === undefined) {
        const shown = fields(await this.#cluster.sendTo(node, ['SHOW', id], this.#stopping?.signal).catch(() => null));
        this.#length = shown ? 1000 * Math.max(1, Number(shown.retry)) : ASSUMED_LEASE;
        // A longer time belongs to the lease of another worker.
        this.#expireIn(Math.min(this.#length, shown?.['next-requeue-within'] ?? Infinity));
      }
      this.#namesLength = true;
      await this.#renewAt(node);
    }
  }

  /**
   * @param {Address} node
   * @returns {Promise<unknown>}
   */
  #working(node) {
    const { id, token } = this.#holder;
    const all = {
      TOKEN: token || undefined,
      FOR: this.#namesLength ? `${this.#length}ms` : undefined,
      PROGRESS: this.#progress,
    };
    const options = Object.entries(all).filter(([, value]) => value !== undefined);
    return this.#cluster.sendTo(node, ['WORKING', id, ...options.flat().map(String)], this.#stopping?.signal);
  }

  /** Renewals continue after the expiry, since they may still prevent a second run. @param {number} ms */
  #expireIn(ms) {
    clearTimeout(this.#expiry);
    if (this.#isStopped || !isAtLeastOnce(this.#holder.id)) return;
    this.#expiry = startTimer(() => {
      const left = this.#keeper?.leaseLeft(this.#holder) ?? 0;
      if (left > 0) this.#expireIn(left);
      else this.#holder.lose('lease-lost');
    }, ms);
  }
}

module.exports = { Lease };
