// Calling a generator function does not run its body, so a job handled by one must not be acknowledged.

'use strict';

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
    throw new TypeError('a handler or hook must not be or return a generator, because its body would never run');
  }
  return value;
}

module.exports = { refuseGenerator };
