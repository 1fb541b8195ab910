// JSON with integers that a number would round. Other languages send them, as for IDs of 64 bits.
//
// Node.js 20 lets no reviver read a number's text, and no replacer write one. So such an integer passes as a marked string.

'use strict';

const { randomUUID } = require('node:crypto');

const MARK = randomUUID();
const MARKED = new RegExp(`"${MARK}(-?\\d+)"`, 'g');
const STRING_OR_NUMBER = /"[^"\\]*(?:\\.[^"\\]*)*"|-?\d[\d.eE+-]*/g;

/** @typedef {(key: string, value: unknown) => unknown} Visitor */

/**
 * An integer that a number prints with the same digits stays a number, since a producer in Node.js may have sent it.
 *
 * @param {string} token
 */
const wouldRound = (token) => /^-?[1-9]\d{15,}$/.test(token) && String(Number(token)) !== token;

/**
 * Like `JSON.parse`, but an integer that would be rounded becomes a `BigInt`.
 *
 * @param {string} text
 * @param {Visitor} [revive]
 * @returns {ReturnType<JSON['parse']>}
 */
function parseExactly(text, revive) {
  const mark = (/** @type {string} */ token) => (wouldRound(token) ? `"${MARK}${token}"` : token);
  const marked = /\d{16}/.test(text) ? text.replace(STRING_OR_NUMBER, mark) : text;
  if (marked.length === text.length) return JSON.parse(text, revive);
  JSON.parse(text); // A syntax error must not show the marks, and they must not turn a number into a valid key.
  return JSON.parse(marked, (key, value) => {
    if (typeof value === 'string' && value.startsWith(MARK)) return BigInt(value.slice(MARK.length));
    return revive ? revive(key, value) : value;
  });
}

/**
 * Like `JSON.stringify`, but it also writes a large `BigInt`, so that a task can pass on what it has received.
 *
 * @param {unknown} data
 * @param {Visitor} [check] Gets each value, and may throw.
 */
function stringifyExactly(data, check) {
  let hasMarks = false;
  const text = JSON.stringify(data, (key, value) => {
    check?.(key, value);
    if (typeof value !== 'bigint') return value;
    if (Number.isSafeInteger(Number(value))) {
      throw new TypeError(`${key || 'the data'} is a BigInt that would arrive as a number; use Number() or String()`);
    }
    hasMarks = true;
    return MARK + value;
  });
  return hasMarks ? text.replace(MARKED, '$1') : text;
}

module.exports = { parseExactly, stringifyExactly };
