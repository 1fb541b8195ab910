// Finds the values in a task's data that JSON would not deliver as they are.

'use strict';

const { types } = require('node:util');

const { isPlain } = require('../json.js');

/**
 * @typedef {PropertyKey[]} Path
 * @typedef {{ path: Path, kind: string, loss?: string }} Change A value whose type JSON changes. With `loss`, its content is dropped too.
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
  if (typeof value !== 'object' || value === null) return changes;
  const hasOwnJson = typeof value.toJSON === 'function';
  if (hasOwnJson || !isPlain(value)) {
    const kind = value.constructor?.name || 'object';
    let loss;
    if (kind === 'Date' && Number.isNaN(Number(value))) loss = 'is an invalid Date';
    else if (!hasOwnJson && hasHiddenContent(value))
      loss = `is of the class ${kind}, whose content JSON would drop; convert it to text, an array or a plain object`;
    changes.push({ path: [...path], kind, loss });
    if (hasOwnJson || loss) return changes;
  }
  for (const key of Array.isArray(value) ? value.keys() : Object.keys(value)) {
    path.push(key);
    if (typeof key === 'number' && value[key] === undefined) changes.push({ path: [...path], kind: 'undefined' });
    else findChanges(value[key], path, changes);
    path.pop();
  }
  return changes;
}

/** Whether an instance is built in, such as an `Error` or a `Uint8Array`, or shows its content only through getters. @param {object} value */
function hasHiddenContent(value) {
  if (types.isNativeError(value) || ArrayBuffer.isView(value)) return true;
  if (types.isBoxedPrimitive(value) || Object.keys(value).length > 0) return false;
  const members = Object.values(Object.getOwnPropertyDescriptors(Object.getPrototypeOf(value)));
  return Symbol.toStringTag in value || members.some(({ get }) => get);
}

/** @param {Change} change */
function refuseLoss({ path, loss }) {
  if (loss) throw new TypeError(`${describePath(path)} ${loss}`);
}

module.exports = { describePath, valueAt, findChanges, refuseLoss };
