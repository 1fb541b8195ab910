// Commits a prepared job.

'use strict';

const { Deadline } = require('./deadline.js');
const { CLUSTER } = require('./internal.js');
const { show } = require('./job-lookup.js');

/**
 * Warns if the job may have ended without running. Only a job with `keep` shows how it has ended.
 *
 * @param {import('./client.js').Disque} disque
 * @param {string} id
 */
async function commit(disque, id) {
  if ((await disque.enqueue(id)) !== 0) return;
  // ENQUEUE also returns 0 if it was forwarded or repeated. The user may not be permitted to find out.
  const found = await show(disque[CLUSTER], id, Deadline.ofTask(undefined)).catch(() => undefined);
  if (
    (found?.shown === null && found.hasAllAnswers) ||
    ['expired', 'unanswered', 'cancelled'].includes(found?.shown?.ended)
  )
    process.emitWarning(`prepared job ${id} had already ended at its commit, and may not have run`, {
      code: 'DISQUE_COMMIT_TOO_LATE',
    });
}

module.exports = { commit };
