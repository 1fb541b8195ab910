// What happens when a worker settles a job with an outdated token.
//
// A group needs the refusal to keep its order. Any other job is done once one attempt has succeeded. The server knows
// that too, except for an acknowledgement with a successor.

'use strict';

const { deliveryNumber } = require('./attempts.js');
const { Refused } = require('./errors.js');

/**
 * Outside groups the token is the number of the delivery. In a group it counts microseconds.
 *
 * @param {{ token: number } & import('./attempts.js').Counters} job As it was fetched.
 */
const isGrouped = (job) => job.token > deliveryNumber(job);

/** Whether the job is over, or with another worker. @param {unknown} error */
const isOutdated = (error) => error instanceof Refused && ['STALE', 'CANCELLED'].includes(error.code);

/**
 * Sends ACKJOB … THEN with the token, and for an ungrouped job without it if that is outdated.
 *
 * @param {(token: number) => Promise<number>} send
 * @param {number} token
 * @param {boolean} grouped
 */
function sendSuccessor(send, token, grouped) {
  return send(token).catch((error) => (grouped || !isOutdated(error) ? Promise.reject(error) : send(0)));
}

/** Resolves to 0 if an ungrouped job was cancelled. @param {Promise<number>} acknowledging @param {boolean} grouped */
const unlessCancelled = (acknowledging, grouped) =>
  acknowledging.catch((error) => (!grouped && error?.code === 'CANCELLED' ? 0 : Promise.reject(error)));

module.exports = { isGrouped, isOutdated, sendSuccessor, unlessCancelled };
