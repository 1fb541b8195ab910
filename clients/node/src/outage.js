// After a call has found no node, the next calls fail at once while probes look for one. Otherwise every request of a web server
// would wait for its whole deadline.

'use strict';

const { Connection, ConnectionFailed } = require('./connection.js');
const { atMost } = require('./timing.js');
const { SILENCE, nameOf } = require('./views.js');

/** @typedef {import('./connection.js').Address} Address */

/** How long calls wait for the first probes. */
const FIRST_WAIT = 100;
/** An address that takes this long to fail counts as silent, as when packets are dropped or DNS does not answer. */
const SLOW_FAILURE = 1000;
/** An outage is forgotten after this time without a call. */
const FORGET_AFTER = 10_000;

class Outage {
  isOver = false;
  #settings;
  #onAnswer;
  /** @type {Map<string, Promise<unknown>>} For each address that is being probed, what calls wait for before they skip it. */
  #probes = new Map();
  /** @type {Set<Connection>} */
  #connections = new Set();
  #timer = setTimeout(() => this.end(), FORGET_AFTER).unref();

  /**
   * @param {Address[]} addresses
   * @param {import('./connection.js').Settings} settings
   * @param {(address: Address) => void} onAnswer
   */
  constructor(addresses, settings, onAnswer) {
    this.#settings = settings;
    this.#onAnswer = onAnswer;
    for (const address of addresses) this.#startProbe(address, FIRST_WAIT);
  }

  /** Whether some address neither answers nor refuses. */
  get hasSilentAddress() {
    return this.#probes.size > 0;
  }

  /** Tries the addresses again that have refused, since that costs nothing and finds a restarted server at once. @param {Address[]} addresses */
  async check(addresses) {
    this.#timer.refresh();
    for (const address of addresses) this.#startProbe(address, SILENCE);
    await Promise.all(this.#probes.values());
  }

  end() {
    this.isOver = true;
    clearTimeout(this.#timer);
    for (const connection of this.#connections) connection.close();
  }

  /**
   * @param {Address} address
   * @param {number} wait
   */
  #startProbe(address, wait) {
    const name = nameOf(address);
    if (!this.#probes.has(name))
      this.#probes.set(
        name,
        atMost(
          this.#probe(address).finally(() => this.#probes.delete(name)),
          wait,
        ),
      );
  }

  /** Connects again and again while the address is silent. Never rejects. @param {Address} address */
  async #probe(address) {
    while (!this.isOver) {
      const began = performance.now();
      const error = await this.#greet(address).then(
        () => undefined,
        (error) => error,
      );
      if (error instanceof ConnectionFailed && (error.timedOut || performance.now() - began > SLOW_FAILURE)) continue;
      if (error instanceof ConnectionFailed || error?.code === 'LOADING') return;
      // The next call reports any other error, such as a wrong password.
      this.#onAnswer(address);
      this.end();
    }
  }

  /** @param {Address} address */
  async #greet(address) {
    const connection = new Connection(address, this.#settings);
    const timer = setTimeout(() => connection.close('no reply', true), this.#settings.connectTimeout);
    this.#connections.add(connection);
    try {
      await connection.greeting;
    } finally {
      clearTimeout(timer);
      this.#connections.delete(connection);
      connection.close();
    }
  }
}

module.exports = { Outage };
