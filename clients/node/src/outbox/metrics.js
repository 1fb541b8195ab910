// What a sender reports to the supervisor, for the worker's metrics. Without a supervisor, it does nothing.

'use strict';

/** The time between two looks at the oldest row. */
const CHECK_INTERVAL = 2000;

class Metrics {
  #report;
  #nextCheck = 0;

  /** @param {(figures: import('../services.js').Figures) => void} [report] */
  constructor(report) {
    this.#report = report;
    // The metrics exist from now on, even if the first statement hangs.
    report?.({});
  }

  /** @param {'database' | 'send'} reason */
  countErrors(reason, count = 1) {
    if (count > 0) this.#report?.({ errors: { [reason]: count } });
  }

  /** @param {import('./table.js').OutboxTable} table */
  async checkAgeIfDue(table) {
    if (!this.#report || performance.now() < this.#nextCheck) return;
    this.#report({ age: await table.ageOfOldest() });
    this.#nextCheck = performance.now() + CHECK_INTERVAL;
  }
}

module.exports = { Metrics };
