// Decides how many jobs of which queues a worker may ask for, so that it leases no job that cannot start.
//
// An open GETJOB reserves its count in the worker, and in each queue that it names. A queue without a free place is left out.
// When a place frees up there, another GETJOB is opened beside the first, which cannot be changed or safely aborted.

'use strict';

/**
 * @typedef {object} Reservation
 * @property {Set<string>} queues
 * @property {number} count
 * @property {boolean} isCapped Whether the limit of a task has lowered its count.
 * @property {boolean} isForKept Whether its slots are among those that `Shares` keeps.
 */

/** @param {Reservation[]} some */
const reserved = (some) => some.reduce((sum, { count }) => sum + count, 0);

class Capacity {
  #shares;
  #slots;
  /** @type {Set<Reservation>} */
  #reservations = new Set();

  /**
   * @param {import('./shares.js').Shares} shares
   * @param {() => number} slots
   */
  constructor(shares, slots) {
    this.#shares = shares;
    this.#slots = slots;
  }

  /**
   * Returns a reservation for a fetch, or nothing if the open ones name all queues that have a free place.
   *
   * @param {string[]} served
   * @param {number} free How many more jobs the worker can start, including those that are reserved.
   * @param {number} [most] How many jobs all open fetches may ask for.
   */
  reserve(served, free, most = free) {
    const open = [...this.#reservations];
    const unreserved = free - reserved(open);
    if (unreserved < 1) return undefined;
    const kept = Math.max(0, this.#shares.kept(this.#slots()) - reserved(open.filter(({ isForKept }) => isForKept)));
    const isForKept = unreserved <= kept;
    const wanted = Math.min(isForKept ? unreserved : unreserved - kept, most - reserved(open));
    const queues = new Set(isForKept ? served.filter((queue) => this.#shares.lack(queue, this.#slots()) > 0) : served);
    const reservation = { queues, count: wanted, isCapped: false, isForKept };
    let placesLeftOut = 0;
    for (const queue of queues) {
      const { limit, running } = this.#shares.of(queue);
      const places = this.#placesOf(queue, open);
      if (places > 0) reservation.count = Math.min(reservation.count, places);
      else {
        queues.delete(queue);
        placesLeftOut += Math.max(0, limit - running);
      }
    }
    reservation.isCapped = reservation.count < wanted;
    // The limit of one task must not slow down the queues without one, so they get another fetch.
    const isCovered = (/** @type {string} */ queue) =>
      open.some(({ queues, isCapped }) => queues.has(queue) && (!isCapped || this.#shares.of(queue).limit < Infinity));
    const isNeeded = served.some((queue) => reservation.queues.has(queue) && !isCovered(queue));
    // That fetch may block, so it leaves slots for the next jobs of the tasks that it does not name.
    const isExtra = [...reservation.queues].every((queue) => open.some(({ queues }) => queues.has(queue)));
    if (isExtra) reservation.count = Math.min(reservation.count, wanted - placesLeftOut);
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
    return free > reserved(open) && this.#placesOf(queue, open) > 0;
  }

  /**
   * @param {string} queue
   * @param {Reservation[]} open
   */
  #placesOf(queue, open) {
    const { limit, running } = this.#shares.of(queue);
    return limit === Infinity ? limit : limit - running - reserved(open.filter(({ queues }) => queues.has(queue)));
  }

  /** @param {Reservation} reservation */
  release(reservation) {
    this.#reservations.delete(reservation);
  }
}

module.exports = { Capacity };
