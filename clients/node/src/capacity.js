// Decides how many jobs of which queues a worker may ask for, so that it leases no job that cannot start.
//
// An open GETJOB reserves its count in the worker, and in each queue that it names. A queue without a free place is left out.
// When a place frees up there, another GETJOB is opened beside the first, which cannot be changed or safely aborted.

'use strict';

/** @typedef {{ queues: Set<string>, count: number, isCapped: boolean }} Reservation `isCapped`: the limit of a task has lowered its count. */

/** @param {Reservation[]} some */
const reserved = (some) => some.reduce((sum, { count }) => sum + count, 0);

class Capacity {
  /** @type {Map<string, { limit: number, running: number }>} For the queues of tasks with a `concurrency`. */
  #places = new Map();
  /** @type {Set<Reservation>} */
  #reservations = new Set();

  /**
   * @param {string} queue
   * @param {number} limit
   */
  limit(queue, limit) {
    this.#places.set(queue, { limit, running: 0 });
  }

  /**
   * @param {string} queue
   * @param {1 | -1} change
   */
  countRunning(queue, change) {
    const places = this.#places.get(queue);
    if (places) places.running += change;
  }

  /** How many more jobs of a queue may run, including those that are reserved. @param {string} queue */
  placesOf(queue) {
    const places = this.#places.get(queue);
    return places ? places.limit - places.running : Infinity;
  }

  /**
   * Returns a reservation for a fetch, or nothing if the open ones name all queues that have a free place.
   *
   * @param {string[]} served
   * @param {number} free How many more jobs the worker can start, including those that are reserved.
   */
  reserve(served, free) {
    const open = [...this.#reservations];
    const reservation = { queues: new Set(served), count: free - reserved(open), isCapped: false };
    let placesLeftOut = 0;
    for (const [queue, { limit, running }] of this.#places) {
      if (!reservation.queues.has(queue)) continue;
      const places = limit - running - reserved(open.filter(({ queues }) => queues.has(queue)));
      if (places > 0) reservation.count = Math.min(reservation.count, places);
      else {
        reservation.queues.delete(queue);
        placesLeftOut += Math.max(0, limit - running);
      }
    }
    reservation.isCapped = reservation.count < free - reserved(open);
    // The limit of one task must not slow down the queues without one, so they get another fetch.
    const isCovered = (/** @type {string} */ queue) =>
      open.some(({ queues, isCapped }) => queues.has(queue) && (!isCapped || this.#places.has(queue)));
    const isNeeded = served.some((queue) => reservation.queues.has(queue) && !isCovered(queue));
    // That fetch may block, so it leaves slots for the next jobs of the tasks that it does not name.
    const isExtra = [...reservation.queues].every((queue) => open.some(({ queues }) => queues.has(queue)));
    if (isExtra) reservation.count = Math.min(reservation.count, free - reserved(open) - placesLeftOut);
    if (reservation.count <= 0 || !isNeeded) return undefined;
    this.#reservations.add(reservation);
    return reservation;
  }

  /**
   * Whether a job of the queue could start in a place that no fetch has reserved.
   *
   * @param {string} queue
   * @param {number} free As for `reserve`.
   */
  hasRoom(queue, free) {
    const open = [...this.#reservations];
    return free > reserved(open) && this.placesOf(queue) > reserved(open.filter(({ queues }) => queues.has(queue)));
  }

  /** @param {Reservation} reservation */
  release(reservation) {
    this.#reservations.delete(reservation);
  }
}

module.exports = { Capacity };
