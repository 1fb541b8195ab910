// Commits a prepared job.

'use strict';

const { Deadline } = require('./deadline.js');
const { JobFailed } = require('./errors.js');
const { CLUSTER } = require('./internal.js');
const { showAnywhere } = require('./tasks/handle.js');

/**
 * Rejects if the job is known to have expired. Only a job with `keep` shows how it has ended.
 *
 * @param {import('./client.js').Disque} disque
 * @param {string} id
 */
async function commit(disque, id) {
  if ((await disque.enqueue(id)) !== 0) return;
  // ENQUEUE also returns 0 if it was forwarded or repeated. The user may not be permitted to find out.
  const found = await showAnywhere(disque[CLUSTER], id, Deadline.ofTask(undefined)).catch(() => undefined);
  const ended = found?.shown?.ended;
  if (ended === 'expired' || ended === 'unanswered') throw new JobFailed(id, ended);
  // The application may have cancelled it on purpose.
  if (found?.shown === null || ended === 'cancelled')
    process.emitWarning(`prepared job ${id} had already ended at its commit, and may not have run`, {
      code: 'DISQUE_COMMIT_TOO_LATE',
    });
}

module.exports = { commit };
