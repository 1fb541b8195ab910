// The deliveries that count against a worker's concurrency.
//
// A slot is emptied when it is freed. V8 links each outgrown table of a Map or Set to the next one, so whatever they have held
// survives until a full garbage collection. With deliveries as entries, that takes about a tenth of the time of a short job.

'use strict';

/**
 * @typedef {import('./delivery.js').Delivery | import('./chunk.js').Chunk} Delivery
 * @typedef {{ id: string | symbol, delivery?: Delivery, ended?: Promise<void> }} Slot
 */

class Slots {
  /** @type {Set<Slot>} */
  #occupied = new Set();
  /** @type {Map<string | symbol, Slot>} By job ID. The retry of a job can arrive before its failed delivery has ended. */
  #latest = new Map();

  get size() {
    return this.#occupied.size;
  }

  /**
   * @param {Delivery} delivery
   * @param {(slot: Slot) => Promise<void>} work Frees the slot at its end, which must not come before it returns.
   */
  occupy(delivery, work) {
    /** @type {Slot} */
    const slot = { id: delivery.id, delivery, ended: undefined };
    this.#occupied.add(slot);
    this.#latest.set(slot.id, slot);
    slot.ended = work(slot);
  }

  /** @param {Slot} slot */
  free(slot) {
    if (this.#latest.get(slot.id) === slot) this.#latest.delete(slot.id);
    this.#occupied.delete(slot);
    slot.delivery = slot.ended = undefined;
  }

  /** @param {string} id */
  latest(id) {
    return this.#latest.get(id)?.delivery;
  }

  deliveries() {
    return [...this.#occupied].flatMap(({ delivery }) => delivery ?? []);
  }

  /** Resolves when the slots that are occupied now have been freed. @param {{ except?: Delivery }} [options] */
  freed({ except } = {}) {
    return Promise.all([...this.#occupied].filter(({ delivery }) => delivery !== except).map(({ ended }) => ended));
  }
}

module.exports = { Slots };
