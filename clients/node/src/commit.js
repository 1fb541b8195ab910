// Commits a prepared job.

'use strict';

const { Deadline } = require('./deadline.js');
const { JobFailed, ReplyLost } = require('./errors.js');
const { CLUSTER } = require('./internal.js');
const { show } = require('./job-lookup.js');
const { hasEnded, isOutage } = require('./replies.js');
const { sleep } = require('./timing.js');

/** How long a commit is repeated while its job stays prepared. */
const LONGEST_WAIT = 1000;
const FIRST_PAUSE = 2;

/**
 * Rejects with `JobFailed` if the job may have ended without running, and with `ReplyLost` if it stays prepared. A forwarded
 * commit is only in one node's memory while the job's owner is silent, so it must be seen to arrive.
 *
 * @param {import('./client.js').Disque} disque
 * @param {string} id
 */
async function commit(disque, id) {
  let state = await sendCommit(disque, id);
  const until = performance.now() + LONGEST_WAIT;
  for (let pause = FIRST_PAUSE; state === 'prepared'; pause *= 2) {
    const left = until - performance.now();
    if (left <= 0) throw new ReplyLost(`the node that owns job ${id} has not confirmed the commit`);
    await sleep(Math.min(pause, left));
    state = await sendCommit(disque, id);
    // A job that has vanished since, without GONE, has run.
    if (state === 'unknown') return;
  }
  if (state) throw new JobFailed(id, state);
}

/**
 * Resolves to `prepared` if the job may still be, or to why it will not run, if that is known.
 *
 * @param {import('./client.js').Disque} disque
 * @param {string} id
 * @returns {Promise<string | undefined>}
 */
async function sendCommit(disque, id) {
  const count = await disque[CLUSTER].send(['ENQUEUE', id, 'PREPARED'], { repeatable: true }).catch((error) => {
    throw error.code === 'GONE' ? new JobFailed(id, /\((\w+)\)/.exec(error.message)?.[1] ?? 'unknown') : error;
  });
  if (Number(count) !== 0) return undefined;
  // 0 means that the commit is forwarded or repeated, or that the nodes have lost the job. The user may not be
  // permitted to find out.
  const found = await show(disque[CLUSTER], id, Deadline.ofTask(undefined)).catch((error) =>
    isOutage(error) ? Promise.reject(error) : undefined,
  );
  if (!found) return undefined;
  const { shown, hasAllAnswers } = found;
  if (!shown) return hasAllAnswers ? 'unknown' : 'prepared';
  if (!hasEnded(shown) && shown.prepared) return 'prepared';
  return ['expired', 'cancelled'].includes(shown.ended) ? shown.ended : undefined;
}

module.exports = { commit };
