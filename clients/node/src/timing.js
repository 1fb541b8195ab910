// Waiting with deadlines and abort signals, without leaving timers or listeners behind.

'use strict';

/** The longest delay that `setTimeout` accepts; it fires at once for anything longer. */
const MAX_DELAY = 2 ** 31 - 1;
const STEP = 100;

/**
 * @param {() => void} callback
 * @param {number} ms
 */
function startTimer(callback, ms) {
  return setTimeout(callback, Math.max(0, Math.min(ms, MAX_DELAY)));
}

/**
 * Node.js rebuilds its list of the timers of one length whenever the last of them is cleared, unless that is unreferenced.
 *
 * @param {NodeJS.Timeout | undefined} timer
 */
function stopTimer(timer) {
  clearTimeout(timer?.unref());
}

/**
 * Resolves after `ms`, or as soon as the signal aborts.
 *
 * @param {number} ms
 * @param {AbortSignal} [signal]
 * @returns {Promise<void>}
 */
function sleep(ms, signal) {
  if (signal?.aborted) return Promise.resolve();
  return new Promise((resolve) => {
    const wake = () => {
      clearTimeout(timer);
      signal?.removeEventListener('abort', wake);
      resolve();
    };
    const timer = startTimer(wake, ms);
    signal?.addEventListener('abort', wake);
  });
}

/**
 * Settles like `promise`, or rejects as soon as the signal aborts.
 *
 * @template T
 * @param {Promise<T>} promise
 * @param {AbortSignal} [signal]
 * @returns {Promise<T>}
 */
function abortable(promise, signal) {
  if (!signal) return promise;
  return new Promise((resolve, reject) => {
    const abort = () => reject(signal.reason);
    if (signal.aborted) abort();
    signal.addEventListener('abort', abort);
    promise.finally(() => signal.removeEventListener('abort', abort)).then(resolve, reject);
  });
}

/**
 * Waits for `promise`, but no longer than `ms` or until the signal aborts.
 *
 * @param {Promise<unknown>} promise
 * @param {number} ms
 * @param {AbortSignal} [signal]
 */
async function atMost(promise, ms, signal) {
  const timer = new AbortController();
  const cancel = () => timer.abort();
  if (signal?.aborted) return;
  signal?.addEventListener('abort', cancel);
  try {
    await Promise.race([promise, sleep(ms, timer.signal)]);
  } finally {
    signal?.removeEventListener('abort', cancel);
    cancel();
  }
}

/**
 * Resolves to whether `promise` settles within `ms`. It counts short steps, so that a blocked event loop uses up little of the time.
 *
 * @param {Promise<unknown>} promise
 * @param {number} ms
 */
async function settlesWithin(promise, ms) {
  let isSettled = false;
  const settled = promise.catch(() => {}).then(() => (isSettled = true));
  for (let left = ms; left > 0 && !isSettled; left -= STEP) await atMost(settled, STEP);
  return isSettled;
}

/** A first-in, first-out counting semaphore. */
class Semaphore {
  #free;
  /** @type {Set<() => void>} */
  #waiting = new Set();

  /** @param {number} permits */
  constructor(permits) {
    this.#free = permits;
  }

  /**
   * Resolves to whether a permit was obtained before the timeout or the abort.
   *
   * @param {number} [timeout]
   * @param {AbortSignal} [signal]
   */
  async acquire(timeout = Infinity, signal) {
    if (this.#free > 0) {
      this.#free--;
      return true;
    }
    /** @type {PromiseWithResolvers<void>} */
    const { promise: granted, resolve: grant } = Promise.withResolvers();
    this.#waiting.add(grant);
    await atMost(granted, timeout, signal);
    return !this.#waiting.delete(grant);
  }

  release() {
    const [next] = this.#waiting;
    if (!next) return void this.#free++;
    this.#waiting.delete(next);
    next();
  }
}

module.exports = { MAX_DELAY, startTimer, stopTimer, sleep, abortable, atMost, settlesWithin, Semaphore };
