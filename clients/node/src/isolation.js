// Lets a suspect run alone in the worker that has fetched it, where no extra process can take it. The worker stops fetching,
// and the job begins when all others have ended.

'use strict';

const { Snooze } = require('./errors.js');
const { PROCESS_DIED, RUN_ALONE } = require('./tasks/limits.js');

class Isolation {
  /** @type {object | undefined} The job that runs alone, or waits to. */
  #suspect;
  /** Whether the latest job was a suspect. They come in groups, and all but one of a fetch would be given back. */
  #expectsSuspects = false;
  /** @type {Set<Promise<unknown>>} */
  #screenings = new Set();

  /** The most jobs that the worker may fetch now. */
  get capacity() {
    if (this.#suspect) return 0;
    return this.#expectsSuspects ? 1 : Infinity;
  }

  /**
   * Makes the next fetch wait for the screening of a job, and reserves the worker for the job if it is a suspect.
   *
   * @template {{ isSuspect?: boolean }} Verdict
   * @param {object} job
   * @param {Promise<Verdict>} screening
   */
  admit(job, screening) {
    const admission = screening.then((verdict) => {
      if (verdict.isSuspect) this.reserve(job);
      return verdict;
    });
    /** @type {Promise<unknown>} */
    const ended = admission.catch(() => {}).then(() => this.#screenings.delete(ended));
    this.#screenings.add(ended);
    return admission;
  }

  /** Reserves the worker for a suspect, or throws `Snooze` if it has one. @param {object} job */
  reserve(job) {
    // If a second suspect waited here, a crash of the first would cost it an attempt. The reason keeps it a suspect.
    if (this.#suspect) throw new Snooze(`${PROCESS_DIED} ${RUN_ALONE}`, { delay: 0 });
    this.#suspect = job;
  }

  /** Resolves when the jobs of the last fetch are screened. */
  async screened() {
    if (this.#screenings.size > 0) await Promise.all(this.#screenings);
    this.#expectsSuspects = this.#suspect !== undefined;
  }

  /** @param {object} job */
  release(job) {
    if (this.#suspect === job) this.#suspect = undefined;
  }
}

module.exports = { Isolation };
