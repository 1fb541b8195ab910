// Sends a worker's GETJOB, which lists queues and patterns in order of preference.

'use strict';

const { Refused } = require('./errors.js');
const { IS_LIST } = require('./internal.js');

/** The longest time for which a fetch from a server of 0.12.0 blocks on only some of its entries. */
const PARTIAL_WAIT = 250;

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
  if (entries.every(isPlain)) return disque.fetch(afterFrom(entries), options);
  const list = entries.flatMap(([kind, name, chunking]) => {
    if (!chunking) return [kind, name];
    const maxCost = chunking.cost < Infinity ? ['MAXCOST', chunking.cost] : [];
    return [kind, name, 'CHUNK', Math.min(chunking.size, largest), ...maxCost];
  });
  return disque.fetch(list, { ...options, [IS_LIST]: true }).catch((error) => {
    if (!(error instanceof Refused && error.message.includes('syntax error'))) throw error;
    return fetchInTurn(disque, entries, options, largest);
  });
}

/**
 * A server of 0.12.0 takes either names or one pattern, and has one count for all.
 *
 * @type {typeof fetchEntries}
 */
async function fetchInTurn(disque, entries, options, largest) {
  for (let start = 0, end = 1; ; end++) {
    const isLast = end === entries.length;
    if (!isLast && isPlain(entries[start]) && isPlain(entries[end])) continue;
    const [, , chunking] = entries[start];
    const count = chunking ? Math.min(chunking.size, largest) : options.count;
    const timeout = isLast ? Math.min(options.timeout, start > 0 ? PARTIAL_WAIT : Infinity) : 0;
    const jobs = await disque.fetch(afterFrom(entries.slice(start, end)), { ...options, count, timeout });
    if (isLast || jobs.length > 0) return jobs;
    start = end;
  }
}

/** @param {Entry} entry */
const isPlain = ([kind, , chunking]) => kind === 'QUEUE' && !chunking;

/** @param {Entry[]} entries One pattern, or only queues. */
function afterFrom(entries) {
  if (entries[0][0] === 'PATTERN') return ['PATTERN', entries[0][1]];
  const names = entries.map(([, name]) => name);
  // The server reads `FROM pattern NAME` as a pattern, unless a third word follows.
  return names.length === 2 && /^pattern$/i.test(names[0]) ? [...names, names[1]] : names;
}

module.exports = { fetchEntries };
