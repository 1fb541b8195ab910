// Finds the attempt history of a job.

'use strict';

const { history } = require('./job-lookup.js');
const { fields } = require('./replies.js');

/** @typedef {import('./index.d.ts').FailedAttempt} FailedAttempt */

/**
 * @param {any[]} entry
 * @returns {FailedAttempt}
 */
function failedAttempt(entry) {
  const { attempt, 'failed-at': at, cause, reason } = fields(entry) ?? {};
  return { attempt: Number(attempt), failedAt: new Date(Number(at)), cause, reason };
}

/**
 * @param {import('./cluster.js').Cluster} cluster
 * @param {string} id
 * @returns {Promise<FailedAttempt[] | null>}
 */
async function findHistory(cluster, id) {
  return (await history(cluster, id))?.map(failedAttempt) ?? null;
}

module.exports = { findHistory };
