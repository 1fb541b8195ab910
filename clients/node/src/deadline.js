// The one deadline of a call, which covers connecting, failing over and the reply.

'use strict';

const { stopTimer } = require('./timing.js');

/** A wait fails only after the cluster has been silent for this long, so a burst of calls does not fail while replies come in. */
const LEAST_SILENCE = 1000;
/** A timer that fires so much too late shows that the event loop was blocked, and has not read the replies yet. */
const LATE = 200;
const CHECK_INTERVAL = 500;
/** Added to a replication timeout, so that the server's own NOREPL still arrives. */
const SLACK = 250;
const DEFAULT_TIMEOUT = 5000;

/** The deadline has passed. The cluster turns this into an error for the application. */
class DeadlinePassed extends Error {}

class Deadline {
  #end;

  /**
   * @param {number} length In milliseconds. It may be infinite.
   * @param {{ signal?: AbortSignal, isOfTask?: boolean }} [options]
   */
  constructor(length, { signal, isOfTask = false } = {}) {
    this.#end = performance.now() + length;
    this.length = length;
    this.signal = signal;
    this.isOfTask = isOfTask;
  }

  /**
   * @param {number | null | undefined} enqueueTimeout With 0 there is no deadline.
   * @param {AbortSignal | null} [signal]
   * @param {number} [wait] How long the call waits by itself.
   */
  static ofTask(enqueueTimeout, signal, wait = 0) {
    signal?.throwIfAborted();
    return new Deadline((Number(enqueueTimeout ?? DEFAULT_TIMEOUT) || Infinity) + SLACK + wait, {
      signal: signal ?? undefined,
      isOfTask: true,
    });
  }

  /** Shortens the replication timeout of a command that is sent again, so that its refusal arrives in time. @param {number} timeout */
  fit(timeout) {
    return Math.min(timeout, Math.round(Math.max(this.#end - performance.now(), LEAST_SILENCE) - SLACK));
  }

  /** Returns a deadline under which a node that waits so long for its peers does not seem silent. @param {number} wait */
  allowing(wait) {
    return this.#end - performance.now() > wait + SLACK ? this : new Deadline(wait + SLACK, this);
  }

  /**
   * Settles like `promise`, or rejects with `DeadlinePassed` or the reason of the signal.
   *
   * @template T
   * @param {Promise<T>} promise
   * @param {() => number} lastReplyAt When the cluster has last answered.
   * @returns {Promise<T>}
   */
  race(promise, lastReplyAt) {
    return new Promise((resolve, reject) => {
      let waitsSince = performance.now();
      let checkAt = waitsSince;
      /** @type {NodeJS.Timeout | undefined} */
      let timer;
      /** @type {(settle: (value: any) => void) => (value: unknown) => void} */
      const finish = (settle) => (value) => {
        stopTimer(timer);
        this.signal?.removeEventListener('abort', abort);
        settle(value);
      };
      const abort = () => finish(reject)(this.signal?.reason);
      const check = () => {
        const now = performance.now();
        if (now - checkAt > LATE) waitsSince = now;
        const left = Math.max(this.#end, Math.max(waitsSince, lastReplyAt()) + LEAST_SILENCE) - now;
        const pause = Math.min(left, CHECK_INTERVAL);
        checkAt = now + pause;
        if (left > 0) timer = setTimeout(check, Math.ceil(pause));
        else finish(reject)(new DeadlinePassed());
      };
      check();
      this.signal?.addEventListener('abort', abort);
      if (this.signal?.aborted) abort();
      promise.then(finish(resolve), finish(reject));
    });
  }
}

module.exports = { DEFAULT_TIMEOUT, Deadline, DeadlinePassed };
