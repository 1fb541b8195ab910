// JSON with integers that a number would round. Other languages send them, as for IDs of 64 bits.

'use strict';

// TypeScript does not declare it yet.
const { rawJSON } = /** @type {JSON & { rawJSON: (text: string) => object }} */ (JSON);

/** @typedef {(key: string, value: unknown) => unknown} Visitor */

/**
 * An integer that a number prints with the same digits stays a number, since a producer in Node.js may have sent it.
 *
 * @param {string} token
 */
const wouldRound = (token) => /^-?[1-9]\d{15,}$/.test(token) && String(Number(token)) !== token;

/** @param {bigint} value */
const arrivesAsNumber = (value) => !wouldRound(String(value));

/** What `JSON.stringify` writes as these digits. @param {bigint} value */
const rawInteger = (value) => rawJSON(String(value));

/**
 * Like `JSON.parse`, but an integer that would be rounded becomes a `BigInt`.
 *
 * @param {string} text
 * @param {Visitor} [revive]
 * @returns {ReturnType<JSON['parse']>}
 */
function parseExactly(text, revive) {
  // A reviver makes parsing slower, and few texts need this one.
  if (!/\d{16}/.test(text)) return JSON.parse(text, revive);
  return JSON.parse(text, (key, value, /** @type {{ source?: string }} */ { source } = {}) => {
    if (source !== undefined && wouldRound(source)) return BigInt(source);
    return revive ? revive(key, value) : value;
  });
}

/**
 * Like `JSON.stringify`, but it also writes a large `BigInt`, so that a task can pass on what it has received.
 *
 * @param {unknown} data
 * @param {Visitor} [convert] Gets each value, and returns what to write for it.
 */
function stringifyExactly(data, convert) {
  return JSON.stringify(data, (key, given) => {
    const value = convert ? convert(key, given) : given;
    if (typeof value !== 'bigint') return value;
    if (Number.isSafeInteger(Number(value))) {
      throw new TypeError(`${key || 'the data'} is a BigInt that would arrive as a number; use Number() or String()`);
    }
    return rawInteger(value);
  });
}

module.exports = { arrivesAsNumber, rawInteger, parseExactly, stringifyExactly };
