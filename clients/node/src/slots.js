// The deliveries that count against a worker's concurrency.
//
// A slot is emptied when it is freed. V8 links each outgrown table of a Map or Set to the next one, so whatever they have held
// survives until a full garbage collection. With deliveries as entries, that takes about a tenth of the time of a short job.

'use strict';

/**
 * @typedef {import('./delivery.js').Delivery | import('./chunk.js').Chunk} Delivery
 * @typedef {{ id: string | symbol, at: number, delivery?: Delivery, ended?: PromiseWithResolvers<void> }} Slot
 */

class Slots {
  /** @type {Slot[]} Each knows its index. */
  #occupied = [];
  /** @type {Map<string | symbol, Slot>} By job ID. The retry of a job can arrive before its failed delivery has ended. */
  #latest = new Map();

  get size() {
    return this.#occupied.length;
  }

  /** @param {Delivery} delivery */
  occupy(delivery) {
    /** @type {Slot} */
    const slot = { id: delivery.id, at: this.#occupied.length, delivery, ended: undefined };
    this.#occupied.push(slot);
    this.#latest.set(slot.id, slot);
    return slot;
  }

  /** @param {Slot} slot */
  free(slot) {
    if (this.#latest.get(slot.id) === slot) this.#latest.delete(slot.id);
    const last = /** @type {Slot} */ (this.#occupied.pop());
    if (last !== slot) this.#occupied[(last.at = slot.at)] = last;
    slot.ended?.resolve();
    slot.delivery = slot.ended = undefined;
  }

  /** @param {string} id */
  latest(id) {
    return this.#latest.get(id)?.delivery;
  }

  deliveries() {
    return this.#occupied.flatMap(({ delivery }) => delivery ?? []);
  }

  /** Resolves when the slots that are occupied now have been freed. @param {{ except?: Delivery }} [options] */
  freed({ except } = {}) {
    const others = this.#occupied.filter(({ delivery }) => delivery !== except);
    return Promise.all(others.map((slot) => (slot.ended ??= Promise.withResolvers()).promise));
  }
}

module.exports = { Slots };
