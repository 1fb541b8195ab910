// The batch of a captured callback, by the rules of the server.

'use strict';

const { countsOf } = require('./members.js');

/**
 * @typedef {import('./capture.js').Entry} Entry
 * @typedef {import('../index.d.ts').MemberState} MemberState
 */

/** @param {Entry | undefined} entry */
const isUnfinished = (entry) => entry?.status.state === 'waiting' || entry?.status.state === 'running';

class CapturedBatch {
  #entries;
  #ids;

  /**
   * @param {Map<string, Entry>} entries All captured jobs, by ID.
   * @param {string[]} ids Those of the members.
   */
  constructor(entries, ids) {
    this.#entries = entries;
    this.#ids = ids;
  }

  get isOpen() {
    return this.jobs().some(isUnfinished);
  }

  /** @returns {import('./members.js').MemberRow[]} */
  get members() {
    return this.#ids.map((id) => this.#row(id));
  }

  /** @returns {import('../index.d.ts').BatchProgress} */
  get progress() {
    const descendants = [...this.#descendantIds()].map((id) => this.#row(id));
    return { ...count(this.members), descendants: count(descendants), isPartial: false };
  }

  /** Why a callback that needs all members to succeed is dead-lettered, if it is. */
  get failure() {
    const { members } = this;
    const failed = members.find(({ state }) => state === 'failed' || state === 'cancelled');
    const reason = failed?.state === 'failed' ? 'dead' : 'cancelled';
    if (failed) return `the member ${failed.id} of ${failed.queue} has not succeeded: ${reason}`;
    const unknown = members.find(({ state }) => state === 'unknown');
    return unknown && `the outcome of the member ${unknown.id} is not known; its KEEP time may have passed`;
  }

  /** Yields the members at all levels, and their successors. */
  jobs() {
    return this.#descendantIds().flatMap((id) => this.#chain(id));
  }

  *#descendantIds() {
    // The loop also reaches the IDs that it adds.
    const ids = new Set(this.#ids);
    for (const id of ids) {
      yield id;
      for (const { after } of this.#chain(id)) for (const inner of after.ids) ids.add(inner);
    }
  }

  /** Returns a job and its successors. @param {string} id */
  #chain(id) {
    const chain = [];
    for (let entry = this.#entries.get(id); entry; entry = entry.successor) chain.push(entry);
    return chain;
  }

  /** @param {string} id */
  #row(id) {
    const latest = this.#chain(id).at(-1);
    const state = /** @type {MemberState} */ (isUnfinished(latest) ? 'open' : (latest?.status.state ?? 'unknown'));
    return { id, state, latestId: latest?.job.id ?? id, queue: latest?.job.queue ?? '' };
  }
}

/** @param {{ state: MemberState }[]} rows */
const count = (rows) => countsOf((wanted) => rows.filter(({ state }) => state === wanted).length);

module.exports = { CapturedBatch, isUnfinished };
