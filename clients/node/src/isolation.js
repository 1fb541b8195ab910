// Lets a suspect run alone in the process that has fetched it, where the supervisor can start no extra one. The worker stops
// fetching, and the job begins when all others have ended.

'use strict';

const { Snooze } = require('./errors.js');
const { PROCESS_DIED, RUN_ALONE } = require('./tasks/suspects.js');

class Isolation {
  /** @type {object | undefined} The job that runs alone, or waits to. */
  #suspect;

  /** Whether the worker must begin no other job. */
  get isReserved() {
    return this.#suspect !== undefined;
  }

  /** Reserves the worker for a suspect, or throws `Snooze` if it has one. @param {object} job */
  reserve(job) {
    // If a second suspect waited here, a crash of the first would cost it an attempt. The reason keeps it a suspect.
    if (this.#suspect) throw new Snooze(`${PROCESS_DIED} ${RUN_ALONE}`, { delay: 0 });
    this.#suspect = job;
  }

  /** @param {object} job */
  release(job) {
    if (this.#suspect === job) this.#suspect = undefined;
  }
}

module.exports = { Isolation };
