// How handlers are called. A generator function does not run its body then, so a job handled by one must not be acknowledged.

'use strict';

const { AsyncResource } = require('node:async_hooks');

const GENERATOR_TAG = /^\[object (Async)?Generator(Function)?\]$/;

/**
 * Returns `value`, or throws if it is a generator or a generator function.
 *
 * @template T
 * @param {T} value A handler, a hook, or the return value of either.
 * @returns {T}
 */
function refuseGenerator(value) {
  // Unlike util.types.isGeneratorFunction, the tag also identifies bound functions.
  if (Object(value) === value && GENERATOR_TAG.test(Object.prototype.toString.call(value))) {
    const remedy = 'Return a result or one successor, and enqueue any other jobs';
    throw new TypeError(
      `a handler or hook must not be or return a generator, because its body would never run. ${remedy}`,
    );
  }
  return value;
}

/** @type {(value: unknown) => value is Error} */
const isError = (value) => value instanceof Error || Error.isError(value);

/**
 * Returns what a task or a handler has returned, if that can be a success. An error counts as thrown.
 *
 * @template T
 * @param {T} value
 * @returns {T}
 */
function checkReturned(value) {
  if (isError(value)) throw value;
  return refuseGenerator(value);
}

/**
 * Calls the code of one job. Its `AsyncLocalStorage.enterWith` would otherwise reach the caller, and so later jobs.
 *
 * @template T
 * @param {() => T} call
 */
const inOwnContext = (call) => new AsyncResource('DisqueJob').runInAsyncScope(call);

module.exports = { checkReturned, inOwnContext, isError, refuseGenerator };
