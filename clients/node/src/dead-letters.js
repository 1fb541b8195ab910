// Lists dead letters. Each waits in a queue on one node, so every node is asked.

'use strict';

const { Refused } = require('./errors.js');
const { deadLetter } = require('./replies.js');

/** @typedef {import('./index.d.ts').DeadLetter} DeadLetter */

/**
 * @param {import('./cluster.js').Cluster} cluster
 * @param {string} queue The queue in which the jobs failed.
 * @param {string} deadQueue Its dead-letter queue, which other queues may share.
 * @param {number} count
 */
async function listDeadLetters(cluster, queue, deadQueue, count) {
  /** @param {import('./connection.js').Address} node */
  async function newestAt(node) {
    /** @type {DeadLetter[]} */
    const found = [];
    for (let seen = 0, depth = count; found.length < count; seen = depth, depth *= 4) {
      /** @type {Buffer[][]} */
      const rows = (await cluster.sendTo(node, ['QPEEK', deadQueue, -depth])) ?? [];
      const shown = await Promise.all(rows.slice(seen).map(([, id]) => cluster.sendTo(node, ['SHOW', id])));
      for (const letter of shown.map(deadLetter)) if (letter?.queue === queue) found.push(letter);
      if (rows.length < depth) break;
    }
    return found;
  }

  /** A node has replicas of the dead letters that wait on unreachable ones, as when a load balancer always chooses it. */
  async function replicasAt(/** @type {import('./connection.js').Address} */ node) {
    /** @type {DeadLetter[]} */
    const found = [];
    let cursor = '0';
    do {
      const [next, rows] = await cluster.sendTo(node, [
        'JSCAN',
        cursor,
        'COUNT',
        1000,
        'QUEUE',
        deadQueue,
        'STATE',
        'active',
        'REPLY',
        'all',
      ]);
      for (const letter of rows.map(deadLetter)) if (letter?.queue === queue) found.push(letter);
      cursor = String(next);
    } while (cursor !== '0');
    return found;
  }

  const nodes = await cluster.discover();
  const answers = await Promise.allSettled(nodes.map(newestAt));
  const errors = answers.flatMap((answer) => (answer.status === 'rejected' ? [answer.reason] : []));
  const refusal = errors.find((error) => error instanceof Refused && error.code !== 'LOADING');
  if (refusal || errors.length === answers.length) throw refusal ?? errors[0];
  const letters = answers.flatMap((answer) => (answer.status === 'fulfilled' ? answer.value : []));
  // A user who may not scan still gets the rest.
  if (errors.length > 0)
    letters.push(
      ...(await replicasAt(nodes[answers.findIndex(({ status }) => status === 'fulfilled')]).catch(() => [])),
    );
  const unique = [...new Map(letters.map((letter) => [letter.id, letter])).values()];
  return unique.sort((a, b) => Number(b.failedAt) - Number(a.failedAt)).slice(0, count);
}

module.exports = { listDeadLetters };
