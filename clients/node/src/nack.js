// Builds NACK, and tells a worker what its NACK has done.

'use strict';

const { duration } = require('./words.js');

/** @typedef {import('./index.d.ts').NackOptions} NackOptions */

/**
 * @param {string[]} ids
 * @param {NackOptions} options
 * @returns {import('./connection.js').Word[]}
 */
function nackWords(ids, { token, delay, reason, dead, count }) {
  const words = ['NACK', ...ids, ...(token ? ['TOKEN', token] : [])];
  if (delay != null) words.push('DELAY', duration(delay));
  if (dead) words.push('DEAD');
  if (reason != null) words.push('REASON', reason);
  if (count === false && !dead) words.push('NOCOUNT');
  return words;
}

/**
 * Resolves to the reply to WITHSTATE, such as `retrying`, `dead`, `already-dead` or `unchanged`.
 *
 * @param {import('./cluster.js').Cluster} cluster
 * @param {string} id
 * @param {NackOptions} options
 * @param {import('./cluster.js').SendOptions} [route]
 */
async function nackWithState(cluster, id, options, route) {
  return String(await cluster.send([...nackWords([id], options), 'WITHSTATE'], route));
}

/** Whether a NACK with this reply has changed nothing. @param {string} state */
const isUnchanged = (state) => state === 'unchanged' || state === 'already-dead';

/**
 * @param {{ id: string, queue: string }} job
 * @param {string | undefined} reason
 */
function logDeadLetter({ id, queue }, reason) {
  console.error(
    `disque-client: job ${id} of ${queue} is dead-lettered: ${(reason ?? 'no attempt is left').split('\n', 1)[0]}`,
  );
}

module.exports = { isUnchanged, logDeadLetter, nackWithState, nackWords };
