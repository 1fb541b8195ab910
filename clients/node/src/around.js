// Runs a job's code inside the hooks of `around`. The job ends only with that code, whether or not a hook awaits it.

'use strict';

const { refuseGenerator } = require('./handlers.js');

/**
 * What `next` returns. Unlike a plain promise, it notices an `await`.
 *
 * @extends {Promise<unknown>}
 */
class Inner extends Promise {
  isAwaited = false;
  hasEnded = false;

  static get [Symbol.species]() {
    return Promise;
  }

  /** @type {Promise<unknown>['then']} */
  then(onFulfilled, onRejected) {
    this.isAwaited = true;
    return super.then(onFulfilled, onRejected);
  }

  /** @param {() => Promise<unknown>} next */
  static start(next) {
    const inner = new Inner((resolve) => resolve(next()));
    const end = () => (inner.hasEnded = true);
    Promise.prototype.then.call(inner, end, end);
    return inner;
  }
}

/**
 * Calls one hook. It can swallow an error only if it has waited for it.
 *
 * @template Job
 * @param {(job: Job, next: () => Promise<unknown>) => unknown} hook
 * @param {Job} job
 * @param {() => Promise<unknown>} next
 */
async function callHook(hook, job, next) {
  /** @type {Inner[]} */
  const calls = [];
  const start = () => calls[calls.push(Inner.start(next)) - 1];
  let returned, unseen;
  try {
    returned = refuseGenerator(await hook(job, start));
  } finally {
    unseen = calls.filter(({ isAwaited, hasEnded }) => !(isAwaited && hasEnded));
    if (unseen.length > 0) await Promise.allSettled(unseen);
  }
  for (const call of unseen) await call;
  return returned;
}

module.exports = { callHook };
