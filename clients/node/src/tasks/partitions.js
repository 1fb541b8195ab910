// The names of partitions. A partition is the queue TASK/KEY, whose limits apply to one customer.

'use strict';

const { unescape } = require('node:querystring');

const { Refused } = require('../errors.js');

/** The most bytes of an encoded key. */
const LONGEST_KEY = 128;
/** Matches the names that the server refuses in a pattern, because they look like the wildcards of other brokers. */
const WILDCARD = /^\*|\*([.:/]|$)|(^|[.:/])[#>]([.:/]|$)/;

/** For so many queues at most, a client remembers something. A task can have a queue for each of its customers. */
const CACHED_QUEUES = 1000;

/** @type {Set<string>} The queues of the partitioned tasks that this process has declared. */
const declared = new Set();

/**
 * The key is percent-encoded. Otherwise `a.dead` would name the dead letters of `a`, and `*` all partitions.
 *
 * @param {string} task
 * @param {unknown} key
 */
function queueOf(task, key) {
  if (typeof key !== 'string' && typeof key !== 'bigint' && !Number.isSafeInteger(key)) {
    const kind = key === null || typeof key === 'number' ? key : typeof key;
    const advice =
      key === undefined ? ". A job in a task's own queue has no partition: take the key from its data" : '';
    throw new TypeError(`a partition must be text or an integer, not ${kind}${advice}`);
  }
  if (/\p{Surrogate}/u.test(String(key))) throw new TypeError('a partition cannot contain half of a surrogate pair');
  const encoded = encodeURIComponent(String(key)).replace(
    /[.!~*'()]/g,
    (mark) => `%${mark.charCodeAt(0).toString(16).toUpperCase()}`,
  );
  if (encoded.length === 0 || encoded.length > LONGEST_KEY)
    throw new TypeError(`a partition must have 1 to ${LONGEST_KEY} bytes once percent-encoded, not ${encoded.length}`);
  return `${task}/${encoded}`;
}

/**
 * Returns the one of the `partitioned` tasks that has `queue` as a partition, or else `queue`.
 *
 * @param {string} queue
 * @param {string[]} partitioned
 */
const taskOf = (queue, partitioned) => partitioned.find((task) => queue.startsWith(`${task}/`)) ?? queue;

/**
 * Returns the task if `queue` is one of its partitions. A client gets only that name, also for a successor or from an outbox.
 *
 * @param {unknown} queue
 */
function declaredTaskOf(queue) {
  if (declared.size === 0 || typeof queue !== 'string') return undefined;
  for (let end = queue.lastIndexOf('/'); end > 0; end = queue.lastIndexOf('/', end - 1))
    if (declared.has(queue.slice(0, end))) return queue.slice(0, end);
  return undefined;
}

/**
 * Returns the key of a task's partition. Unlike `decodeURIComponent`, it accepts any name that a plain producer has used.
 *
 * @param {string} task
 * @param {string} queue
 */
const keyOf = (task, queue) => unescape(queue.slice(task.length + 1));

/**
 * Resolves to the answers for a name, and for its partitions. Any name may be that of a partitioned task of another program.
 *
 * @template T
 * @param {any} queue
 * @param {(name: any) => Promise<T>} ask
 * @returns {Promise<T[]>} It lacks the second answer if the user has no permission for all partitions.
 */
async function withPartitions(queue, ask) {
  const own = await ask(queue);
  if (typeof queue !== 'string' || WILDCARD.test(queue)) return [own];
  try {
    return [own, await ask(`${queue}/*`)];
  } catch (error) {
    if (error instanceof Refused && error.code === 'NOPERM') return [own];
    throw error;
  }
}

/**
 * Checks and records the option `partitioned`, and returns it.
 *
 * @param {string} task
 * @param {unknown} partitioned
 */
function declarePartitioned(task, partitioned = false) {
  if (typeof partitioned !== 'boolean') throw new TypeError(`partitioned must be true or false, not ${partitioned}`);
  if (partitioned && WILDCARD.test(task))
    throw new TypeError(`the queue of a partitioned task cannot contain a wildcard, as '${task}' does`);
  if (partitioned) declared.add(String(task));
  return partitioned;
}

/**
 * The fetch of a partitioned task would take the jobs of any other queue that begins with `TASK/`.
 *
 * @param {string} queue
 * @param {string[]} partitioned
 */
function refuseOverlap(queue, partitioned) {
  const task = taskOf(queue, partitioned);
  if (task !== queue)
    throw new TypeError(`the queue '${queue}' is a partition of the task ${task}; give its function another queue`);
}

module.exports = {
  CACHED_QUEUES,
  queueOf,
  taskOf,
  declaredTaskOf,
  keyOf,
  declarePartitioned,
  refuseOverlap,
  withPartitions,
};
