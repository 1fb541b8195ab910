// What a worker runs between its start and stop hooks, beside its jobs: the senders of its outboxes.

'use strict';

/**
 * @typedef {{ age?: number, errors?: { database?: number, send?: number } }} Figures `age` is in seconds.
 * @typedef {(report?: (figures: Figures) => void) => () => Promise<void>} Service Starts, and returns the function that stops it.
 */

class Services {
  /** While they run, a service that is added does not start. */
  areRunning = false;
  /** @type {Service[]} */
  #services = [];

  /** @param {Service} service */
  add(service) {
    this.#services.push(service);
  }

  /**
   * Returns the function that stops them.
   *
   * @param {import('./processes/link.js').SupervisorLink} [supervisor]
   */
  start(supervisor) {
    this.areRunning = true;
    const stops = (supervisor?.isIsolator ? [] : this.#services).map((start, number) =>
      start(supervisor && ((figures) => supervisor.send({ type: 'outbox', number, ...figures }))),
    );
    return () => {
      this.areRunning = false;
      return Promise.all(stops.map((stop) => stop()));
    };
  }
}

module.exports = { Services };
