// What happens when a worker settles a job with an outdated token.
//
// A group needs the refusal to keep its order. Any other job is done once one attempt has succeeded: if late
// acknowledgements were refused, a job that always outlasts its lease would run forever.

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
 * Acknowledges with the token, and an ungrouped job without it if that is outdated.
 *
 * @param {(token: number) => Promise<number>} send
 * @param {number} token
 * @param {boolean} grouped
 */
function acknowledge(send, token, grouped) {
  return send(token).catch((error) => (grouped || !isOutdated(error) ? Promise.reject(error) : send(0)));
}

module.exports = { isGrouped, isOutdated, acknowledge };
