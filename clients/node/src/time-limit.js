// The time limit of one attempt. A job is *hung* if its code, or a subprocess that it has started, still runs a second after its limit.

'use strict';

const { JobAborted } = require('./errors.js');
const { sleep, startTimer } = require('./timing.js');

/** How long a handler has to react to its signal. */
const CLEANUP = 1000;
/** The first pause between two checks for subprocesses. It doubles up to `CLEANUP`. */
const SUBPROCESS_PAUSE = 50;

class TimeLimit {
  #startedAt = performance.now();
  #timer;
  #isOverdue = false;
  #isHung = false;
  #listener;

  /**
   * @param {number} ms
   * @param {object} listener
   * @param {() => number} listener.extraTime How much longer the job may run when the time is up.
   * @param {() => void} listener.onOverdue
   * @param {() => void} listener.onHung
   * @param {(since: number) => boolean} listener.hasSubprocess Whether one that the job may have started is running.
   */
  constructor(ms, listener) {
    this.#listener = listener;
    this.#timer = startTimer(() => this.#expire(), ms);
  }

  #expire() {
    const extra = this.#listener.extraTime();
    if (extra > 0) return void (this.#timer = startTimer(() => this.#expire(), extra));
    this.#isOverdue = true;
    const onHung = () => {
      this.#isHung = true;
      this.#listener.onHung();
    };
    this.#timer = startTimer(onHung, CLEANUP).unref();
    this.#listener.onOverdue();
  }

  /** Runs the handler inside the hooks, which thereby see the limit as an error. Those of a hung job have seen it already. @param {() => unknown} handler */
  async guard(handler) {
    try {
      return await handler();
    } finally {
      if (this.#isOverdue) await this.#failOverdue();
    }
  }

  /** For a job that was given back while its code runs. The hooks of an overdue one must still learn if it hangs. */
  cancel() {
    if (!this.#isOverdue) clearTimeout(this.#timer);
  }

  /** Ends the limit when the hooks have ended. An overdue attempt has failed, whatever they have made of it. */
  end() {
    clearTimeout(this.#timer);
    if (this.#isOverdue) throw new JobAborted('time-limit');
  }

  async #failOverdue() {
    const isRunning = () => this.#listener.hasSubprocess(this.#startedAt);
    for (let pause = SUBPROCESS_PAUSE; isRunning(); pause = Math.min(2 * pause, CLEANUP)) await sleep(pause);
    if (!this.#isHung) throw new JobAborted('time-limit');
  }
}

module.exports = { CLEANUP, TimeLimit };
