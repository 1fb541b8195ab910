// Delays the error of a call of `enqueue` until the calls that were made together with it have ended.
//
// `Promise.all` rejects at the first error. The application's ROLLBACK would then overtake the other calls, and their
// rows would commit by themselves.

'use strict';

const { atMost } = require('../timing.js');
const { OutboxTable } = require('./table.js');

/** How long a call that has failed waits for the others. */
const WAIT_TIME = 30_000;
/** PostgreSQL's error code for a statement in an aborted transaction. */
const IN_FAILED_TRANSACTION = '25P02';

/** Calls that a program has made without awaiting anything in between. */
class ConcurrentCalls {
  /** @type {Promise<void>[]} */
  #calls = [];
  /** @type {Promise<unknown> | undefined} */
  #settled;
  /** @type {Map<unknown, Promise<void>>} The wait that the failed calls of each client share. */
  #waits = new Map();
  /** @type {Promise<unknown> | undefined} */
  #allWaits;

  /** Settles like `call`, but rejects only after the wait. @param {Promise<void>} call @param {unknown} client */
  async add(call, client) {
    this.#calls.push(call);
    try {
      await call;
    } catch (error) {
      await (this.#waits.get(client) ?? this.#joinOrStartWait(client, error));
      throw error;
    }
  }

  /**
   * Applications write a new adapter in each call, so only the error shows that an earlier call has aborted the same
   * transaction. That call rejects first, since its error names the cause.
   *
   * @param {unknown} client
   * @param {any} error
   */
  #joinOrStartWait(client, error) {
    if (this.#allWaits && (error?.cause ?? error)?.code === IN_FAILED_TRANSACTION) return this.#allWaits;
    const wait = this.#wait(client);
    this.#waits.set(client, wait);
    this.#allWaits = Promise.all([this.#allWaits, wait]);
    return wait;
  }

  /** Waits for these calls, and then for those that follow a pending statement of the application. @param {unknown} client */
  async #wait(client) {
    const end = performance.now() + WAIT_TIME;
    await (this.#settled ??= atMost(Promise.allSettled(this.#calls), WAIT_TIME));
    await atMost(Promise.allSettled([OutboxTable.awaitPendingStatements(client)]), end - performance.now());
  }
}

module.exports = { ConcurrentCalls };
