// Finds successors within what a task or a handler has returned. Only one that is returned by itself runs, so a job that succeeded
// with others would lose their work.

'use strict';

const { types } = require('node:util');

const { GiveUp } = require('./errors.js');
const { refuseGenerator } = require('./handlers.js');
const { isPlain } = require('./json.js');
const { Then } = require('./then.js');
const { atMost } = require('./timing.js');

const ONE_SUCCESSOR = 'a job has one successor: enqueue the others, or return a callback over them with after';
/** How long the promises within a value may take. Until they settle, they may become successors. */
const LONGEST_WAIT = 30_000;
/** An iterator may be endless. */
const MAX_ITERATED = 10_000;

/** @type {(value: unknown) => value is object} */
const isContainer = (value) => typeof value === 'object' && value !== null && !ArrayBuffer.isView(value);

/**
 * Returns the value, or a promise of it if it contains promises. Fails with `GiveUp` if it contains a successor.
 *
 * @template T
 * @param {T} value
 * @returns {T | Promise<T>}
 */
function refuseNestedSuccessors(value) {
  const result = value instanceof Then ? value.result : value;
  if (!isContainer(result)) return value;
  const seen = new Set();
  const promises = search(result, seen);
  return promises.length === 0 ? value : searchPromises(promises, seen).then(() => value);
}

/**
 * @param {Promise<unknown>[]} promises
 * @param {Set<unknown>} seen
 */
async function searchPromises(promises, seen) {
  /** @type {(some: Promise<unknown>[]) => Promise<unknown>} */
  const searchAll = (some) => Promise.all(some.map(async (promise) => searchAll(search(await promise, seen))));
  let hasEnded = false;
  const ended = searchAll(promises).then(() => (hasEnded = true));
  await atMost(ended, LONGEST_WAIT);
  if (!hasEnded) throw new GiveUp(`the result has a promise that is pending after ${LONGEST_WAIT} ms: await it`);
}

/**
 * Throws at the first successor, and otherwise returns the promises that it has found.
 *
 * @param {unknown} value
 * @param {Set<unknown>} seen
 */
function search(value, seen) {
  const promises = [];
  /** @type {[part: unknown, isField: boolean][]} A field is within an instance of a class. */
  const parts = [[value, false]];
  for (const [part, isField] of parts) {
    if (!isContainer(part) || seen.size === seen.add(part).size) continue;
    if (part instanceof Then) throw new GiveUp(ONE_SUCCESSOR);
    const isData = isPlain(part) || types.isMap(part) || types.isSet(part);
    // An object that is returned by accident, such as an HTTP response, leads to much of the program.
    if (isField && !isData) continue;
    if (types.isPromise(part)) promises.push(part);
    else
      for (const each of contentOf(part, isField))
        if (isContainer(each)) parts.push([each, isField || hasFields(part)]);
  }
  return promises;
}

/** @param {object} value */
const hasFields = (value) => !isPlain(value) && !(Symbol.iterator in value);

/**
 * @param {any} value
 * @param {boolean} isField
 * @returns {Iterable<unknown>}
 */
function contentOf(value, isField) {
  if (types.isMap(value) || types.isSet(value)) return value;
  if (!isField && !Array.isArray(value) && typeof refuseGenerator(value)[Symbol.iterator] === 'function')
    return Iterator.from(value).take(MAX_ITERATED);
  try {
    return Object.values(value);
  } catch {
    // A getter has thrown, which is reported when the result is encoded.
    return [];
  }
}

module.exports = { refuseNestedSuccessors };
