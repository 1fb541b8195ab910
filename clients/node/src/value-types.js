// Reads and writes the list that says which values of a task's JSON are bytes or a `BigInt`.
// docs/reference/task-format.md specifies it.

'use strict';

const { types } = require('node:util');

const { arrivesAsNumber, rawInteger } = require('./integers.js');
const { exactJson, isPureJson } = require('./json.js');

/** @typedef {PropertyKey[]} Path */

const TYPES = '$disque.types';
/** Holds data that is no object, so that the list can stand beside it. */
const VALUE = '$disque.value';

/** @param {Path} path */
const pointerOf = (path) => path.map((key) => `/${String(key).replaceAll('~', '~0').replaceAll('/', '~1')}`).join('');

/** @param {string} pointer */
const pathOf = (pointer) =>
  pointer
    .split('/')
    .slice(1)
    .map((token) => token.replaceAll('~1', '/').replaceAll('~0', '~'));

/** A `Uint8Array` has the JSON of a `Buffer`. @param {unknown} value */
const withBytesAsJson = (value) => (types.isUint8Array(value) ? { type: 'Buffer', data: [...value] } : value);

/**
 * Returns the JSON of a task's data or result, with the list if it needs one.
 *
 * @param {unknown} value
 * @returns {string}
 */
function typedJson(value, isPure = isPureJson(value)) {
  let needsList = false;
  const json = exactJson(value, isPure, (each) => {
    if (typeof each !== 'bigint') return withBytesAsJson(each);
    needsList ||= arrivesAsNumber(each);
    return rawInteger(each);
  });
  if (!needsList) return json;
  if (Array.isArray(value) && !('toJSON' in value)) {
    // A worker of 0.13.0 without a schema would not unwrap the array, so its objects get the lists if that is enough.
    const elements = Array.from(value, (each) => typedJson(each));
    if (!elements.some((each) => each.startsWith(`{"${VALUE}":`))) return `[${elements.join()}]`;
  }
  const isObject = json.startsWith('{');
  const pointers = findBigInts(value, isObject ? '' : pointerOf([VALUE]));
  const list = `"${TYPES}":${JSON.stringify(Object.fromEntries(pointers.map((pointer) => [pointer, 'bigint'])))}`;
  return isObject ? `${json.slice(0, -1)},${list}}` : `{"${VALUE}":${json},${list}}`;
}

/** The JSON for a reader that would not remove the list. @param {unknown} value */
const untypedJson = (value) => exactJson(value, isPureJson(value), withBytesAsJson);

/**
 * Returns the pointer of each `BigInt` that would arrive as a number. `JSON.stringify` finds them, since it calls `toJSON`.
 *
 * @param {unknown} value
 * @param {string} root The pointer of the value itself.
 */
function findBigInts(value, root) {
  /** @type {string[]} */
  const found = [];
  /** @type {Map<unknown, string>} */
  const pointers = new Map();
  JSON.stringify(value, function (key, /** @type {unknown} */ each) {
    const pointer = pointers.has(this) ? `${pointers.get(this)}${pointerOf([key])}` : root;
    if (typeof each === 'bigint' && arrivesAsNumber(each)) found.push(pointer);
    if (typeof each !== 'object' || ArrayBuffer.isView(each)) return null;
    pointers.set(each, pointer);
    return each;
  });
  return found;
}

/**
 * Removes the lists from parsed JSON, and restores each `BigInt` that they name.
 *
 * @param {any} data
 * @param {Map<string, unknown>} [entries] Gets their entries, by the pointers into the data that is returned.
 * @param {string} [root]
 * @returns {any}
 */
function withoutTypes(data, entries, root = '') {
  if (Array.isArray(data)) return data.map((each, at) => withoutTypes(each, entries, `${root}/${at}`));
  const list = data?.[TYPES];
  if (typeof list !== 'object' || list === null || Array.isArray(list)) return data;
  Reflect.deleteProperty(data, TYPES);
  const isWrapped = Object.keys(data).join() === VALUE;
  for (const [pointer, type] of Object.entries(list)) {
    entries?.set(root + pointer.slice(isWrapped ? VALUE.length + 1 : 0), type);
    if (type === 'bigint') restoreBigInt(data, pathOf(pointer));
  }
  return isWrapped ? data[VALUE] : data;
}

/**
 * Follows only own properties, so that no pointer leads out of the data.
 *
 * @param {any} holder
 * @param {string[]} path
 */
function restoreBigInt(holder, [key, ...rest]) {
  if (typeof holder !== 'object' || holder === null || !Object.prototype.propertyIsEnumerable.call(holder, key)) return;
  if (rest.length > 0) restoreBigInt(holder[key], rest);
  else holder[key] = bigIntOf(holder[key]) ?? holder[key];
}

/** Returns the integer that a number prints as, which is the one that JSON had. @param {unknown} value */
const bigIntOf = (value) =>
  typeof value === 'number' && /^-?\d+$/.test(String(value)) ? BigInt(String(value)) : undefined;

module.exports = { TYPES, bigIntOf, pointerOf, typedJson, untypedJson, withoutTypes };
