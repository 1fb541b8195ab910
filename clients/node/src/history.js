// Finds the attempt history of a job. Only its holders know it, so every node may have to be asked.

'use strict';

const { Refused } = require('./errors.js');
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
  const nodes = await cluster.discover();
  const answers = await Promise.allSettled(nodes.map((node) => cluster.sendTo(node, ['SHOW', id, 'HISTORY'])));
  const errors = answers.flatMap((answer) => (answer.status === 'rejected' ? [answer.reason] : []));
  const shown = answers.flatMap((answer) =>
    answer.status === 'fulfilled' && answer.value !== null ? [answer.value] : [],
  );
  if (shown.length === 0) {
    const refusal = errors.find((error) => error instanceof Refused && error.code !== 'LOADING');
    if (refusal || errors.length === answers.length) throw refusal ?? errors[0];
    return null;
  }
  /** @type {FailedAttempt[][]} */
  const histories = shown.map((job) => fields(job)?.history.map(failedAttempt));
  // A replica may not know of the latest failure yet.
  return histories.sort((a, b) => (b.at(-1)?.attempt ?? 0) - (a.at(-1)?.attempt ?? 0))[0];
}

module.exports = { findHistory };
