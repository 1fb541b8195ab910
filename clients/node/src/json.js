// Values as JSON, without the silent `{}` that JSON.stringify makes of some.

'use strict';

const { types } = require('node:util');

const { stringifyExactly } = require('./integers.js');

/** The limit of ACKJOB RESULT. */
const MAX_RESULT_BYTES = 64 * 1024;

/** @param {any} value */
const kindOf = (value) => value?.constructor?.name ?? typeof value;

/**
 * Whether a value is an object literal or an array. It also recognizes those of another realm, as in Jest.
 *
 * @param {unknown} value
 * @returns {value is Record<PropertyKey, any>}
 */
function isPlain(value) {
  if (typeof value !== 'object' || value === null) return false;
  const prototype = Object.getPrototypeOf(value);
  return Array.isArray(value) || !prototype || !Object.getPrototypeOf(prototype);
}

/** Throws for a value whose content JSON would drop. @param {any} value */
function refuseOpaque(value) {
  if (Object(value) !== value || typeof value.toJSON === 'function') return;
  if (typeof value.then === 'function') throw new TypeError('a promise cannot be sent as JSON; is an await missing?');
  if (types.isMap(value) || types.isSet(value) || types.isGeneratorObject(value)) {
    throw new TypeError(
      `a ${kindOf(value) || 'generator'} cannot be sent as JSON; convert it to an array or a plain object`,
    );
  }
}

/** Deeper data is left to `JSON.stringify`, which recognizes a cycle. */
const SCAN_DEPTH = 32;

/**
 * Whether JSON keeps a value as it is, apart from undefined properties. That is far quicker to tell than what would change.
 *
 * @param {any} value
 * @returns {boolean}
 */
function isPureJson(value, depth = SCAN_DEPTH) {
  if (typeof value !== 'object')
    return typeof value === 'string' || typeof value === 'boolean' || Number.isFinite(value);
  if (value === null) return true;
  if (depth === 0 || value.toJSON !== undefined) return false;
  const prototype = Object.getPrototypeOf(value);
  if (prototype === Array.prototype) {
    for (let at = 0; at < value.length; at++) if (!isPureJson(value[at], depth - 1)) return false;
    return true;
  }
  if (prototype !== Object.prototype) return false;
  for (const key in value) {
    const each = value[key];
    if (each !== undefined && !isPureJson(each, depth - 1)) return false;
  }
  return true;
}

/**
 * JSON in which nothing is dropped but undefined properties. Undefined itself becomes null.
 *
 * @param {unknown} value
 * @param {boolean} [isPure]
 * @param {(part: unknown) => unknown} [convert] Returns what to write for a part of a value that is not pure JSON.
 */
function exactJson(value, isPure = isPureJson(value), convert) {
  if (value === undefined || value === null) return 'null';
  if (isPure) return JSON.stringify(value);
  return stringifyExactly(value, (_, each) => {
    refuseOpaque(each);
    const isLost = ['function', 'symbol'].includes(typeof each) || (typeof each === 'number' && !Number.isFinite(each));
    if (isLost) throw new TypeError(`${typeof each === 'number' ? each : `a ${typeof each}`} cannot be sent as JSON`);
    return convert ? convert(each) : each;
  });
}

/** The JSON of data. An instance of a class, such as an HTTP response, is rarely meant as a result. @param {any} value */
function dataJson(value) {
  const isData = typeof value !== 'object' || isPlain(value) || typeof value.toJSON === 'function';
  if (!isData) throw new TypeError(`a ${kindOf(value)} is not a JSON value`);
  return exactJson(value);
}

module.exports = { MAX_RESULT_BYTES, isPlain, isPureJson, refuseOpaque, exactJson, dataJson };
