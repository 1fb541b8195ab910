// Runs code synchronously for as long as it meets no promise. An async function would pause at each `await`.

'use strict';

/**
 * A generator that yields where an async function would await.
 *
 * @template T
 * @typedef {Generator<unknown, T, any>} Steps
 */

/**
 * Returns the generator's result, or a promise of it once the generator has yielded a promise.
 *
 * @template T
 * @param {Steps<T>} steps
 * @returns {T | Promise<T>}
 */
function runSteps(steps, step = steps.next()) {
  for (; !step.done; step = steps.next(step.value)) {
    if (typeof Object(step.value).then !== 'function') continue;
    return Promise.resolve(step.value).then(
      (value) => runSteps(steps, steps.next(value)),
      (error) => runSteps(steps, steps.throw(error)),
    );
  }
  return step.value;
}

module.exports = { runSteps };
