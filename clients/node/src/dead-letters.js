// Lists dead letters. Each waits in a queue on one node, so every node is asked.

'use strict';

const { Refused } = require('./errors.js');
const { deadLetter } = require('./replies.js');

/** @typedef {import('./index.d.ts').DeadLetter} DeadLetter */
/** @typedef {import('./cluster.js').Cluster} Cluster */
/** @typedef {import('./connection.js').Address} Address */
/** @typedef {(queue: string) => boolean} IsOrigin Whether the jobs that failed in a queue are wanted. */

/** @param {unknown} queue */
const isPrefix = (queue) => typeof queue === 'string' && queue.endsWith('*');

/** @param {unknown} error */
const noneIfDenied = (error) => (error instanceof Refused && error.code === 'NOPERM' ? [] : Promise.reject(error));

/** @type {(letters: DeadLetter[], count: number) => DeadLetter[]} */
const newest = (letters, count) => letters.sort((a, b) => Number(b.failedAt) - Number(a.failedAt)).slice(0, count);

/**
 * @param {Cluster} cluster
 * @param {string} queue The queue in which the jobs failed. A name that ends with `*` is a prefix, unless a queue with
 *   exactly this name has dead letters.
 * @param {string} deadQueue Its policy `dead-queue`. Other queues may share that queue.
 * @param {number} count
 */
async function listDeadLetters(cluster, queue, deadQueue, count) {
  const own = deadQueue === 'default' ? `${queue}.dead` : deadQueue;
  const isOrigin = (/** @type {string} */ name) => name === queue;
  const found = await fromAllNodes(cluster, (node) => newestAt(cluster, node, isOrigin, own, count), isOrigin, own);
  if (found.length > 0 || !isPrefix(queue)) return newest(found, count);
  const prefix = queue.slice(0, -1);
  const named = [deadQueue, ...(await namedDeadQueues(cluster, prefix))].filter((name) => name !== 'default');
  const listAt = (/** @type {Address} */ node) => newestOfPrefix(cluster, node, prefix, named, count);
  return newest(await fromAllNodes(cluster, listAt, (name) => name.startsWith(prefix)), count);
}

/**
 * @param {Cluster} cluster
 * @param {(node: Address) => Promise<DeadLetter[]>} listAt
 * @param {IsOrigin} isOrigin
 * @param {string} [deadQueue]
 */
async function fromAllNodes(cluster, listAt, isOrigin, deadQueue) {
  const nodes = await cluster.discover();
  const answers = await Promise.allSettled(nodes.map(listAt));
  const errors = answers.flatMap((answer) => (answer.status === 'rejected' ? [answer.reason] : []));
  const refusal = errors.find((error) => error instanceof Refused && error.code !== 'LOADING');
  if (refusal || errors.length === answers.length) throw refusal ?? errors[0];
  let letters = answers.flatMap((answer) => (answer.status === 'fulfilled' ? answer.value : []));
  if (errors.length > 0) {
    const node = nodes[answers.findIndex(({ status }) => status === 'fulfilled')];
    // A user who may not scan still gets the rest.
    letters = letters.concat(await replicasAt(cluster, node, isOrigin, deadQueue).catch(() => []));
  }
  return [...new Map(letters.map((letter) => [letter.id, letter])).values()];
}

/**
 * @param {Cluster} cluster
 * @param {Address} node
 * @param {IsOrigin} isOrigin
 * @param {string} deadQueue
 * @param {number} count
 */
async function newestAt(cluster, node, isOrigin, deadQueue, count) {
  /** @type {DeadLetter[]} */
  const found = [];
  for (let seen = 0, depth = count; found.length < count; seen = depth, depth *= 4) {
    /** @type {Buffer[][]} */
    const rows = (await cluster.sendTo(node, ['QPEEK', deadQueue, -depth])) ?? [];
    const shown = await Promise.all(rows.slice(seen).map(([, id]) => cluster.sendTo(node, ['SHOW', id])));
    for (const letter of shown.map(deadLetter)) if (letter && isOrigin(letter.queue)) found.push(letter);
    if (rows.length < depth) break;
  }
  return found;
}

/**
 * Resolves to the values of `dead-queue` that are set within the prefix, if the user may list policies.
 *
 * @param {Cluster} cluster
 * @param {string} prefix
 */
async function namedDeadQueues(cluster, prefix) {
  /** @type {Buffer[][]} */
  const rows = await cluster.send(['QCONF', 'LIST'], { repeatable: true }).catch(noneIfDenied);
  return rows
    .map((row) => row.map(String))
    .flatMap(([name, field, value]) => (field === 'dead-queue' && name.startsWith(prefix) ? [value] : []));
}

/**
 * There may be thousands of queues, so this reads one dead letter of each, and more only of the most recent.
 *
 * @param {Cluster} cluster
 * @param {Address} node
 * @param {string} prefix
 * @param {string[]} named
 * @param {number} count
 */
async function newestOfPrefix(cluster, node, prefix, named, count) {
  /** @type {(deadQueue: string, count: number) => Promise<DeadLetter[]>} */
  const newestIn = (deadQueue, count) => newestAt(cluster, node, (name) => name.startsWith(prefix), deadQueue, count);
  /** @type {Map<string, number>} When the newest dead letter of each queue was made. */
  const latest = new Map();
  const look = async (/** @type {string} */ deadQueue) => {
    for (const { failedAt } of newest(await newestIn(deadQueue, 1), 1)) latest.set(deadQueue, Number(failedAt));
  };
  await Promise.all(named.map(look));
  let cursor = '0';
  do {
    /** @type {[Buffer, Buffer[]]} */
    const [next, names] = await cluster.sendTo(node, ['QSCAN', cursor, 'COUNT', 1000, 'MINLEN', 1]);
    await Promise.all(
      names
        .map(String)
        .filter((name) => name.startsWith(prefix) && name.endsWith('.dead'))
        .map(look),
    );
    cursor = String(next);
  } while (cursor !== '0');
  /** @type {DeadLetter[]} */
  let found = [];
  for (const [deadQueue, time] of [...latest].sort(([, a], [, b]) => b - a)) {
    const wanted = count - found.filter(({ failedAt }) => Number(failedAt) >= time).length;
    if (wanted < 1) break;
    found = newest(found.concat(await newestIn(deadQueue, wanted)), count);
  }
  return found;
}

/**
 * A node has replicas of the dead letters that wait on unreachable ones, as when a load balancer always chooses it.
 *
 * @param {Cluster} cluster
 * @param {Address} node
 * @param {IsOrigin} isOrigin
 * @param {string} [deadQueue]
 */
async function replicasAt(cluster, node, isOrigin, deadQueue) {
  const options = ['COUNT', 1000, ...(deadQueue === undefined ? [] : ['QUEUE', deadQueue]), 'STATE', 'active'];
  /** @type {DeadLetter[]} */
  const found = [];
  let cursor = '0';
  do {
    const [next, rows] = await cluster.sendTo(node, ['JSCAN', cursor, ...options, 'REPLY', 'all']);
    for (const letter of rows.map(deadLetter)) if (letter && isOrigin(letter.queue)) found.push(letter);
    cursor = String(next);
  } while (cursor !== '0');
  return found;
}

module.exports = { listDeadLetters, newest };
