// Commits a prepared job.

'use strict';

const { Deadline } = require('./deadline.js');
const { JobFailed } = require('./errors.js');
const { CLUSTER } = require('./internal.js');
const { show } = require('./job-lookup.js');

/**
 * Rejects with `JobFailed` if the job may have ended without running.
 *
 * @param {import('./client.js').Disque} disque
 * @param {string} id
 */
async function commit(disque, id) {
  const count = await disque[CLUSTER].send(['ENQUEUE', id, 'PREPARED'], { repeatable: true }).catch((error) => {
    throw error.code === 'GONE' ? new JobFailed(id, /\((\w+)\)/.exec(error.message)?.[1] ?? 'unknown') : error;
  });
  if (Number(count) !== 0) return;
  // 0 means that the commit is forwarded or repeated, or that the nodes have lost the job. The user may not be
  // permitted to find out.
  const found = await show(disque[CLUSTER], id, Deadline.ofTask(undefined)).catch(() => undefined);
  const ended = found?.shown === null && found.hasAllAnswers ? 'unknown' : found?.shown?.ended;
  if (['unknown', 'expired', 'cancelled'].includes(ended)) throw new JobFailed(id, ended);
}

module.exports = { commit };
