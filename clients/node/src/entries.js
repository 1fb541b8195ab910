// Sends a worker's GETJOB, which lists queues and patterns in order of preference.

'use strict';

const { Refused } = require('./errors.js');
const { IS_LIST } = require('./internal.js');

/** The longest time for which a fetch from a server of 0.12.0 blocks on only some of its entries. */
const PARTIAL_WAIT = 250;

/**
 * @typedef {['QUEUE' | 'PATTERN', string]} Entry
 * @typedef {import('./client.js').Disque} Disque
 * @typedef {{ count: number, timeout: number, signal: AbortSignal }} Options
 */

/**
 * @param {Disque} disque
 * @param {Entry[]} entries
 * @param {Options} options
 */
function fetchEntries(disque, entries, options) {
  if (entries.every(([kind]) => kind === 'QUEUE')) return disque.fetch(afterFrom(entries), options);
  return disque.fetch(entries.flat(), { ...options, [IS_LIST]: true }).catch((error) => {
    if (!(error instanceof Refused && error.message.includes('syntax error'))) throw error;
    return fetchInTurn(disque, entries, options);
  });
}

/**
 * A server of 0.12.0 takes either names or one pattern.
 *
 * @param {Disque} disque
 * @param {Entry[]} entries
 * @param {Options} options
 */
async function fetchInTurn(disque, entries, options) {
  for (let start = 0, end = 1; ; end++) {
    if (entries[start][0] === 'QUEUE' && entries[end]?.[0] === 'QUEUE') continue;
    const isLast = end === entries.length;
    const timeout = isLast ? Math.min(options.timeout, PARTIAL_WAIT) : 0;
    const jobs = await disque.fetch(afterFrom(entries.slice(start, end)), { ...options, timeout });
    if (isLast || jobs.length > 0) return jobs;
    start = end;
  }
}

/** @param {Entry[]} entries One pattern, or only queues. */
function afterFrom(entries) {
  if (entries[0][0] === 'PATTERN') return entries[0];
  const names = entries.map(([, name]) => name);
  // The server reads `FROM pattern NAME` as a pattern, unless a third word follows.
  return names.length === 2 && /^pattern$/i.test(names[0]) ? [...names, names[1]] : names;
}

module.exports = { fetchEntries };
