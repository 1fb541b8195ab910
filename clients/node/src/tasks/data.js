// Finds the values in a task's data that JSON would not deliver as they are.

'use strict';

const { isPlain } = require('../json.js');

/**
 * @typedef {PropertyKey[]} Path
 * @typedef {{ path: Path, kind: string }} Change A value that keeps its content in JSON, but not its type.
 */

/** @param {Path} path */
const describePath = (path) => (path.length > 0 ? path.map(String).join('.') : 'the data');

/**
 * @param {any} root
 * @param {Path} path
 */
const valueAt = (root, path) => path.reduce((value, key) => value?.[key], root);

/**
 * Returns the values whose type JSON changes, and throws a `TypeError` for one whose content it drops.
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
    if (kind === 'Date' && Number.isNaN(Number(value))) throw new TypeError(`${describePath(path)} is an invalid Date`);
    if (!hasOwnJson && hasHiddenContent(value)) {
      throw new TypeError(
        `${describePath(path)} is of the class ${kind}, whose content JSON would drop; convert it to text, an array or a plain object`,
      );
    }
    changes.push({ path: [...path], kind });
    if (hasOwnJson) return changes;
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
  if (!['[object Object]', '[object Array]'].includes(Object.prototype.toString.call(value))) return true;
  const members = Object.values(Object.getOwnPropertyDescriptors(Object.getPrototypeOf(value)));
  return Object.keys(value).length === 0 && members.some(({ get }) => get);
}

module.exports = { describePath, valueAt, findChanges };
