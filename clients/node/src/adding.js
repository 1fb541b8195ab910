// Sends ADDJOB, and sends it again where that cannot add a second job.
//
// A task's job gets a generated key, by which a resend finds it. The server looks such a key up only if the command has WITHSTATE,
// so the first sending costs no lookup.

'use strict';

const { randomBytes } = require('node:crypto');

const { Refused, ReplyLost } = require('./errors.js');
const { refuseWrongType } = require('./option-types.js');
const { wasAdmitted } = require('./replies.js');
const { atMost } = require('./timing.js');
const { duration, textOrBytes } = require('./words.js');

/**
 * @typedef {import('./cluster.js').Cluster} Cluster
 * @typedef {import('./connection.js').Word} Word
 * @typedef {object} Adding
 * @property {Word[]} job The queue and the body.
 * @property {number} timeout
 * @property {Word[]} options
 * @property {'own' | 'generated' | 'none'} key
 * @property {number} [window] That of a generated key.
 * @property {boolean} [withState] The job's own key has the prefix of generated ones, and must be looked up.
 * @property {boolean} [isSentOnce] Its own key may be free again when a resend arrives.
 * @property {import('./deadline.js').Deadline} [deadline]
 */

const RESEND_PREFIX = 'disque-resend:';
/** The time for which the key outlasts a job that ends early. */
const WINDOW = 60_000;
/** No resend begins later than this before the end of the window, since the key may be free again. */
const MARGIN = 5000;
/** How long the cancellation of a job that lacks replicas may take. */
const CANCEL_WAIT = 500;

const KEY_LENGTH = 16;
/** Random characters for the next keys. Asking for many at once costs about as much as asking for one key's. */
let randomText = '';

function generateKey() {
  randomText ||= randomBytes(3072).toString('base64url');
  const key = RESEND_PREFIX + randomText.slice(0, KEY_LENGTH);
  randomText = randomText.slice(KEY_LENGTH);
  return key;
}

/**
 * Returns the window of a generated key, or nothing if the key would not find the job that a lost command has added. A prepared job
 * takes its key only at the commit, and the only replica of a job that runs at most once may be on the lost node.
 *
 * @param {Record<string, any>} options
 */
function resendWindow({ key, window, replace, prepared, retry, keep }) {
  if (key != null || window != null || prepared != null || replace || retry === 0) return undefined;
  // An outcome lasts as long as its window, which must therefore not be longer than `keep`.
  const length = Math.min(WINDOW, keep || WINDOW);
  return length > MARGIN ? length : undefined;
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
    throw error;
  }
}

/**
 * @param {Cluster} cluster
 * @param {Adding} adding
 * @param {import('./cluster.js').Sendings} sendings
 */
async function send(cluster, adding, sendings) {
  const { job, timeout, options, key: kind, window = WINDOW, withState, isSentOnce, deadline } = adding;
  const key = kind === 'generated' ? generateKey() : undefined;
  /** @type {number | undefined} */
  let firstSentAt;
  const build = () => {
    const isResend = firstSentAt !== undefined;
    firstSentAt ??= performance.now();
    if (key && sendings.loss && performance.now() - firstSentAt > window - MARGIN) throw sendings.loss;
    const words = ['ADDJOB', job[0], job[1], isResend && deadline ? deadline.fit(timeout) : timeout];
    if (key) words.push('DEDUP', key, 'WINDOW', duration(window));
    if ((key && sendings.loss) || withState) words.push('WITHSTATE');
    for (const word of options) words.push(word);
    return words;
  };
  try {
    const { reply } = await cluster.exchange(build, {
      lane: 'pipeline',
      patience: timeout,
      repeatable: kind !== 'none' && !isSentOnce,
      deadline,
      sendings,
    });
    return String(Array.isArray(reply) ? reply[0] : reply);
  } catch (error) {
    // NOREPL means that the job was not added, but a server keeps one that has a key.
    if (key && wasAdmitted(error) && sendings.node)
      await atMost(
        cluster.sendTo(sendings.node, ['CANCEL', 'KEY', job[0], key]).catch(() => {}),
        CANCEL_WAIT,
      );
    throw error;
  }
}

/**
 * Returns the keys of a batch as a list, if it has any.
 *
 * @param {unknown[]} jobs
 * @param {Iterable<unknown> | null | undefined} keys
 */
function keysFor(jobs, keys) {
  if (keys == null) return undefined;
  if (textOrBytes(keys) !== undefined || !(Symbol.iterator in Object(keys)))
    throw new TypeError('keys must be a list of keys');
  const list = [...keys];
  if (list.length !== jobs.length)
    throw new TypeError(`there must be one key for each job, not ${list.length} for ${jobs.length}`);
  return list.map((key) => {
    if (key == null) throw new TypeError('each of the keys must be text');
    refuseWrongType('keys', key, 'name');
    return textOrBytes(key) ?? String(key);
  });
}

/**
 * Returns the words that give each job of a batch its cost.
 *
 * @param {unknown[]} jobs
 * @param {{ cost?: number, costs?: Iterable<number> }} options
 */
function costWords(jobs, { cost, costs }) {
  if (costs === undefined) return [];
  if (cost !== undefined) throw new TypeError('give either cost or costs');
  if (typeof costs === 'string' || !(Symbol.iterator in Object(costs)))
    throw new TypeError('costs must be a list of numbers');
  const list = [...costs];
  if (list.length !== jobs.length)
    throw new TypeError(`there must be one cost for each job, not ${list.length} for ${jobs.length}`);
  for (const each of list) refuseWrongType('cost', each);
  return ['COSTS', list.length, ...list];
}

module.exports = { RESEND_PREFIX, resendWindow, addJob, costWords, keysFor };
