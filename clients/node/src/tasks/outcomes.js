// Reads what the function of a chunked task has returned. No value makes finished work repeat, or hides a failure.

'use strict';

const { types } = require('node:util');

const { GiveUp } = require('../errors.js');
const { checkReturned, isError } = require('../handlers.js');
const { refuseNestedSuccessors } = require('../successors.js');
const { Then } = require('../then.js');

/** @typedef {import('./chunks.js').Ending} Ending */

/** How deep a value that is no list of outcomes is searched for unfinished work. */
const DEPTH = 3;

/**
 * Resolves to the ending of each job, or to undefined if all have succeeded without a result of their own.
 *
 * @param {string} task
 * @param {unknown} returned
 * @param {number} count
 * @returns {Promise<Ending[] | undefined>}
 */
async function readEndings(task, returned, count) {
  if (isError(returned)) throw returned;
  const values = returned ?? Array(count).fill(null);
  if (!Array.isArray(values)) {
    if (!hasUnfinishedWork(values, DEPTH) && !(await endingOf(values)).failed) return undefined;
    return inDoubt(task, count, `a value of the class ${Object(values).constructor?.name || 'Object'}`);
  }
  const settled = values.length > 0 && values.every(isSettlement) ? values : await Promise.allSettled(values);
  if (settled.length !== count) return inDoubt(task, count, String(settled.length));
  return Promise.all(
    settled.map((each) => (each.status === 'rejected' ? { failed: true, error: each.reason } : endingOf(each.value))),
  );
}

/**
 * @param {unknown} value
 * @returns {Promise<Ending>}
 */
async function endingOf(value) {
  try {
    return { failed: false, result: await refuseNestedSuccessors(checkReturned(value)) };
  } catch (error) {
    return { failed: true, error };
  }
}

/**
 * Dead-letters all jobs, since a retry could repeat their work, and an acknowledgement could lose it.
 *
 * @param {string} task
 * @param {number} count
 * @param {string} what
 * @returns {Ending[]}
 */
function inDoubt(task, count, what) {
  const text = `the task ${task} must return nothing, or ${count} outcomes, not ${what}, so this job may be done or not`;
  return Array.from({ length: count }, () => ({ failed: true, error: new GiveUp(text) }));
}

/**
 * Whether it is an element of what `Promise.allSettled` resolves to.
 *
 * @param {unknown} value
 * @returns {value is PromiseSettledResult<unknown>}
 */
function isSettlement(value) {
  const { status } = Object(value);
  if (status !== 'fulfilled' && status !== 'rejected') return false;
  return Object.keys(Object(value)).join() === (status === 'fulfilled' ? 'status,value' : 'status,reason');
}

/**
 * @param {unknown} value
 * @param {number} depth
 * @returns {boolean}
 */
function hasUnfinishedWork(value, depth) {
  if (typeof value !== 'object' || value === null || ArrayBuffer.isView(value)) return false;
  if (isError(value) || value instanceof Then || types.isPromise(value)) return true;
  if (isSettlement(value) && value.status === 'rejected') return true;
  if ('next' in value && typeof value.next === 'function') return true;
  const isCollection = types.isMap(value) || types.isSet(value);
  const parts = isCollection ? [...value.values()] : Object.values(value);
  return depth > 0 && parts.some((part) => hasUnfinishedWork(part, depth - 1));
}

module.exports = { readEndings };
