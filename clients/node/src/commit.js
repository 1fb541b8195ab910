// Commits a prepared job.

'use strict';

const { Deadline } = require('./deadline.js');
const { JobFailed } = require('./errors.js');
const { CLUSTER } = require('./internal.js');
const { show } = require('./job-lookup.js');

/**
 * Rejects with `JobFailed` if the job may have ended without running. Only a job with `keep` shows how it has ended.
 *
 * @param {import('./client.js').Disque} disque
 * @param {string} id
 */
async function commit(disque, id) {
  if ((await disque.enqueue(id)) !== 0) return;
  // ENQUEUE also returns 0 if it was forwarded or repeated. The user may not be permitted to find out.
  const found = await show(disque[CLUSTER], id, Deadline.ofTask(undefined)).catch(() => undefined);
  const ended = found?.shown === null && found.hasAllAnswers ? 'unknown' : found?.shown?.ended;
  if (['unknown', 'expired', 'unanswered', 'cancelled'].includes(ended)) throw new JobFailed(id, ended);
}

module.exports = { commit };
