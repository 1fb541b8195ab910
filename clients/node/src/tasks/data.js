// Finds the values in a task's data that JSON would not deliver as they are.

'use strict';

const { types } = require('node:util');

const { isPlain } = require('../json.js');

/**
 * @typedef {PropertyKey[]} Path
 * @typedef {object} Change A value whose type JSON changes.
 * @property {Path} path
 * @property {string} kind
 * @property {object} [flattened] The value, if its JSON is no object with the same fields.
 * @property {string} [loss] Set if its content is dropped too.
 * @property {object} [invalid] The value, if it is an invalid time.
 * @property {object} [opaque] The value, if it has content although its JSON is `{}`.
 */

/** @param {Path} path */
const describePath = (path) => (path.length > 0 ? path.map(String).join('.') : 'the data');

/**
 * @param {any} root
 * @param {Path} path
 */
const valueAt = (root, path) => path.reduce((value, key) => value?.[key], root);

/**
 * Returns the values whose type JSON changes.
 *
 * @param {any} value Data that `exactJson` has accepted, so that it has no cycle.
 * @param {Path} [path]
 * @param {Change[]} [changes]
 */
function findChanges(value, path = [], changes = []) {
  if (value === undefined && typeof path.at(-1) !== 'string') changes.push({ path: [...path], kind: 'undefined' });
  if (typeof value !== 'object' || value === null) return changes;
  if (isInvalidTime(value)) {
    const kind = value.constructor?.name || 'object';
    changes.push({ path: [...path], kind, loss: `is an invalid ${kind}`, invalid: value });
    return changes;
  }
  if (types.isUint8Array(value)) {
    changes.push({ path: [...path], kind: value.constructor.name, flattened: value });
    return changes;
  }
  const hasOwnJson = typeof value.toJSON === 'function';
  if (hasOwnJson || !isPlain(value)) {
    const kind = value.constructor?.name || 'object';
    let loss;
    if (!hasOwnJson && hasHiddenContent(value))
      loss = `is of the class ${kind}, whose content JSON would drop; convert it to text, an array or a plain object`;
    const isFlattened = loss || ArrayBuffer.isView(value) || (hasOwnJson && typeof value.toJSON('') !== 'object');
    changes.push({
      path: [...path],
      kind,
      loss,
      flattened: isFlattened ? value : undefined,
      opaque: loss && isOpaque(value) ? value : undefined,
    });
    if (hasOwnJson) findInvalidTimesInJson(value, path, changes);
    if (hasOwnJson || loss) return changes;
  }
  for (const key of Array.isArray(value) ? value.keys() : Object.keys(value)) {
    path.push(key);
    findChanges(value[key], path, changes);
    path.pop();
  }
  return changes;
}

/**
 * Adds the invalid times in what `toJSON` returns, as it does for a database row.
 *
 * @param {any} value
 * @param {Path} path
 * @param {Change[]} changes
 */
function findInvalidTimesInJson(value, path, changes) {
  if (types.isDate(value) || ArrayBuffer.isView(value)) return;
  const json = value.toJSON(String(path.at(-1) ?? ''));
  if (typeof json !== 'object' || json === null) return;
  // JSON does not call the `toJSON` of this object again.
  const fields = Array.isArray(json) ? [...json] : { ...json, toJSON: undefined };
  for (const change of findChanges(fields, path)) if (change.invalid) changes.push(change);
}

/** Whether it is an invalid `Date`, or one of a library such as Luxon or Day.js. JSON writes those as null. @param {any} value */
function isInvalidTime(value) {
  if (types.isDate(value)) return Number.isNaN(value.getTime());
  if (typeof value.toJSON !== 'function') return false;
  try {
    return Number.isNaN(value.valueOf()) && value.toJSON() === null;
  } catch {
    return false; // The `valueOf` of a Temporal object throws.
  }
}

/** Whether an instance is built in, such as an `Error` or a `Float32Array`, or shows its content only through getters. @param {object} value */
function hasHiddenContent(value) {
  if (Error.isError(value) || ArrayBuffer.isView(value)) return true;
  if (types.isBoxedPrimitive(value) || Object.keys(value).length > 0) return false;
  const members = Object.values(Object.getOwnPropertyDescriptors(Object.getPrototypeOf(value)));
  return Symbol.toStringTag in value || members.some(({ get }) => get);
}

/** Whether JSON keeps nothing of a value with hidden content. An empty collection has nothing to lose. @param {any} value */
const isOpaque = (value) =>
  Object.keys(value).length === 0 &&
  !(
    typeof value.entries === 'function' &&
    typeof value[Symbol.iterator] === 'function' &&
    value[Symbol.iterator]().next().done
  );

/** @param {Change} change */
function refuseLoss({ path, loss }) {
  if (loss) throw new TypeError(`${describePath(path)} ${loss}`);
}

module.exports = { describePath, valueAt, findChanges, isInvalidTime, refuseLoss };
