// Asks the server to hold a callback until its members have ended, and leaves the wait to workers where it cannot.

'use strict';

const { Refused } = require('./errors.js');
const { CALL } = require('./internal.js');
const { CACHED_QUEUES } = require('./tasks/partitions.js');

/**
 * @typedef {Record<string, string | undefined> | undefined} Attributes
 * @typedef {{ queue: string, count?: number, options: Record<string | symbol, any>, attributes: Attributes }} Jobs
 */

/** The attribute of a callback that was added with AFTER. */
const HELD_BY_SERVER = 'disque-after';
/** The server's limits for the IDs of one job, and for those of all jobs of one command. */
const MAX_MEMBERS = 10_000;
const MAX_MEMBERS_PER_COMMAND = 100_000;
/** How long a refusal is remembered. The nodes may be upgraded, and the user may get the permission. */
const REFUSAL_CACHE = 60_000;

/** Remembers the queues for which AFTER was refused, so that each further callback takes one command. */
class AfterSupport {
  /** @type {Map<string, number>} */
  #refusedUntil = new Map();

  /**
   * Adds jobs with `send`. If they are callbacks, it tries AFTER first.
   *
   * @template T
   * @param {Jobs} jobs
   * @param {(after: (string | number)[], attributes: Attributes) => Promise<T>} send
   * @returns {Promise<T>}
   */
  add(jobs, send) {
    const { options, attributes } = jobs;
    return options[CALL]?.memberIds ? this.#addCallbacks(jobs, send) : send(afterOption(options.after), attributes);
  }

  /** @type {AfterSupport['add']} */
  async #addCallbacks({ queue, count = 1, options, attributes }, send) {
    /** @type {string[]} */
    const ids = [...new Set(options[CALL].memberIds)];
    if (canHold(ids, count, options) && performance.now() >= (this.#refusedUntil.get(queue) ?? 0)) {
      try {
        return await send(afterOption(ids), { ...attributes, [HELD_BY_SERVER]: 'server' });
      } catch (error) {
        // A cluster with a node of Disque 1.0-rc1 refuses AFTER by name.
        const isLasting = (error instanceof Refused && error.code === 'NOPERM') || says(error, /AFTER/);
        // The job's own attributes may leave no room for ours.
        if (!isLasting && !says(error, /attributes/)) throw error;
        // If the refusal had another cause, it comes again here.
        const added = await send([], withoutMark(attributes));
        if (this.#refusedUntil.size >= CACHED_QUEUES) this.#refusedUntil.clear();
        if (isLasting) this.#refusedUntil.set(queue, performance.now() + REFUSAL_CACHE);
        return added;
      }
    }
    return send([], withoutMark(attributes));
  }
}

/**
 * The words of the option `after`. They must come before ATTR.
 *
 * @param {unknown} ids
 * @returns {(string | number)[]}
 */
function afterOption(ids) {
  if (ids === undefined || ids === null) return [];
  if (!Array.isArray(ids) || !ids.every((id) => typeof id === 'string'))
    throw new TypeError('after must be an array of job IDs; is an await missing?');
  return ids.length === 0 ? [] : ['AFTER', ids.length, ...ids];
}

/** @type {(ids: string[], count: number, options: Jobs['options']) => boolean} */
const canHold = ({ length }, count, { group, prepared }) =>
  length > 0 && length <= MAX_MEMBERS && count * length <= MAX_MEMBERS_PER_COMMAND && group == null && prepared == null;

/** An application may pass on the attributes of another callback. @param {Attributes} attributes */
const withoutMark = (attributes) => ({ ...attributes, [HELD_BY_SERVER]: undefined });

/** @type {(error: unknown, text: RegExp) => error is Refused} */
const says = (error, text) => error instanceof Refused && error.code === 'ERR' && text.test(error.message);

module.exports = { HELD_BY_SERVER, AfterSupport, afterOption };
