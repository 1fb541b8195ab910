// Jobs that the server holds until other jobs, their members, have ended.

'use strict';

const { GiveUp } = require('./errors.js');
const { CALL, STATE } = require('./internal.js');

/** @typedef {{ ids: string[], onlyIfSucceeded?: boolean }} After What a job waits for. */

/** The server's limit for the members of one job. */
const MAX_MEMBERS = 100_000;

/**
 * Returns each of the IDs once. Throws if the server would refuse so many.
 *
 * @param {unknown} ids
 * @returns {string[]}
 */
function memberIds(ids) {
  if (ids === undefined || ids === null) return [];
  if (!Array.isArray(ids) || !ids.every((id) => typeof id === 'string'))
    throw new TypeError('after must be an array of job IDs; is an await missing?');
  const distinct = [...new Set(ids)];
  if (distinct.length <= MAX_MEMBERS) return distinct;
  const remedy = 'split them among several callbacks, and wait for those';
  throw new TypeError(`after takes at most ${MAX_MEMBERS} jobs, not ${distinct.length}; ${remedy}`);
}

/**
 * Reads the members of a task's callback, or else the option `after` of a plain job.
 *
 * @param {Record<string | symbol, any>} options
 * @returns {After}
 */
const afterOf = (options) => options[CALL]?.after ?? { ids: memberIds(options.after) };

/**
 * These words must come before ATTR.
 *
 * @param {After} after
 * @returns {(string | number)[]}
 */
const afterWords = ({ ids, onlyIfSucceeded }) =>
  ids.length === 0 ? [] : ['AFTER', ids.length, ...ids, ...(onlyIfSucceeded ? ['IFSUCCEEDED'] : [])];

/**
 * Throws for a callback that the server delivers only so that a hook can see its failure.
 *
 * @param {import('./client.js').Job} job
 */
function refuseFailedBatch({ [STATE]: { batchFailure } }) {
  if (batchFailure !== undefined) throw new GiveUp(batchFailure);
}

module.exports = { MAX_MEMBERS, afterOf, afterWords, memberIds, refuseFailedBatch };
