// Sends a worker's GETJOB, which lists queues and patterns in order of preference.

'use strict';

const { IS_LIST, IS_WORKER } = require('./internal.js');

/**
 * @typedef {['QUEUE' | 'PATTERN', string, import('./tasks/chunks.js').Chunking?]} Entry
 * @typedef {import('./client.js').Disque} Disque
 * @typedef {{ count: number, timeout: number, signal: AbortSignal }} Options
 */

/**
 * Resolves to at most `count` single jobs, or to one chunk.
 *
 * @param {Disque} disque
 * @param {Entry[]} entries
 * @param {Options} options
 * @param {number} largest The most jobs of any chunk.
 * @returns {Promise<import('./client.js').Job[]>}
 */
function fetchEntries(disque, entries, options, largest) {
  const names = entries.map(([, name]) => name);
  // FROM costs the server less, but takes only names, and reads the name `pattern` as a keyword.
  if (entries.every(isPlain)) return disque.fetch(names, { ...options, [IS_WORKER]: true });
  const list = entries.flatMap(([kind, name, chunking]) => {
    if (!chunking) return [kind, name];
    const maxCost = chunking.cost < Infinity ? ['MAXCOST', chunking.cost] : [];
    return [kind, name, 'CHUNK', Math.min(chunking.size, largest), ...maxCost];
  });
  return disque.fetch(list, { ...options, [IS_WORKER]: true, [IS_LIST]: true });
}

/** @param {Entry} entry */
const isPlain = ([kind, name, chunking]) => kind === 'QUEUE' && !chunking && !/^pattern$/i.test(name);

module.exports = { fetchEntries };
