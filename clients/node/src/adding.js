// Sends ADDJOB, and sends it again where that cannot add a second job.
//
// A task's job gets a generated key, by which a resend finds it. The server looks such a key up only if the command has WITHSTATE,
// so the first sending costs no lookup.

'use strict';

const { randomBytes } = require('node:crypto');

const { Refused, ReplyLost } = require('./errors.js');
const { isNoReplicas, isUnknownForm, wasAdmitted } = require('./replies.js');
const { atMost } = require('./timing.js');
const { milliseconds } = require('./words.js');

/**
 * @typedef {import('./cluster.js').Cluster} Cluster
 * @typedef {import('./connection.js').Word} Word
 * @typedef {object} Adding
 * @property {Word[]} job The queue and the body.
 * @property {number} timeout
 * @property {Word[]} options
 * @property {'own' | 'generated' | 'none'} key
 * @property {import('./deadline.js').Deadline} [deadline]
 */

const RESEND_PREFIX = 'disque-resend:';
/** The seconds for which the key outlasts a job that ends early. */
const WINDOW = 60;
/** No resend begins later than this after the first sending, since the key may be free again. */
const LATEST_RESEND = 1000 * (WINDOW - 5);
/** How long the cancellation of a job that lacks replicas may take. */
const CANCEL_WAIT = 500;

/**
 * Whether a generated key would find the job that a lost command has added, and change nothing else. A prepared job takes its key
 * only at the commit, and the only replica of a job that runs at most once may be on the lost node.
 *
 * @param {Record<string, any>} options
 * @param {import('./policies.js').SetFields} policy
 */
function canResend({ key, window, replace, prepared, retry }, policy) {
  if (key != null || window != null || prepared != null || replace) return false;
  return retry == null ? policy.retry === undefined || policy.retry === 'default' || milliseconds(policy.retry) > 0 : retry > 0;
}

/**
 * Resolves to the job's ID.
 *
 * @param {Cluster} cluster
 * @param {Adding} adding
 * @returns {Promise<string>}
 */
async function addJob(cluster, adding) {
  /** @type {import('./cluster.js').Sendings} */
  const sendings = {};
  try {
    return await send(cluster, adding, sendings);
  } catch (error) {
    if (!(error instanceof Refused)) throw error;
    if (sendings.loss && adding.key === 'generated') throw new ReplyLost(sendings.loss.message, { cause: error });
    // A node that has just lost its peers accepts the job, and waits for them in vain.
    if (wasAdmitted(error) && sendings.hasMoved && adding.key !== 'own') {
      return send(cluster, { ...adding, timeout: adding.deadline?.fit(adding.timeout) ?? adding.timeout }, {});
    }
    // Nodes before 0.2.0 refuse the key, and take no replicas of jobs that have one.
    const mayBeDueToKey = adding.key === 'generated' && (isUnknownForm(error) || (isNoReplicas(error) && !wasAdmitted(error)));
    if (mayBeDueToKey) return addJob(cluster, { ...adding, key: 'none' });
    throw error;
  }
}

/**
 * @param {Cluster} cluster
 * @param {Adding} adding
 * @param {import('./cluster.js').Sendings} sendings
 */
async function send(cluster, { job, timeout, options, key: kind, deadline }, sendings) {
  const key = kind === 'generated' ? RESEND_PREFIX + randomBytes(12).toString('base64url') : undefined;
  /** @type {number | undefined} */
  let firstSentAt;
  const build = () => {
    const isResend = firstSentAt !== undefined;
    firstSentAt ??= performance.now();
    if (key && sendings.loss && performance.now() - firstSentAt > LATEST_RESEND) throw sendings.loss;
    const keyWords = key ? ['DEDUP', key, 'WINDOW', WINDOW, ...(isResend ? ['WITHSTATE'] : [])] : [];
    return ['ADDJOB', ...job, isResend && deadline ? deadline.fit(timeout) : timeout, ...keyWords, ...options];
  };
  try {
    const { reply } = await cluster.exchange(build, { lane: 'pipeline', patience: timeout, repeatable: kind !== 'none', deadline, sendings });
    return String(Array.isArray(reply) ? reply[0] : reply);
  } catch (error) {
    // NOREPL means that the job was not added, but a server keeps one that has a key.
    if (key && wasAdmitted(error) && sendings.node) await atMost(cluster.sendTo(sendings.node, ['CANCEL', 'KEY', job[0], key]).catch(() => {}), CANCEL_WAIT);
    throw error;
  }
}

module.exports = { RESEND_PREFIX, canResend, addJob };
