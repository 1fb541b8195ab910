// Limits how many raw commands, those of `disque.command(…)`, run at once, since each takes a connection. A command
// that has blocked no longer counts, so that it cannot hold up the others.

'use strict';

const { Semaphore, atMost } = require('./timing.js');

/**
 * The commands that may block, each with the milliseconds after which it counts as blocked. Adds get longer, because
 * they normally wait for other nodes and the disk.
 */
const BLOCKED_AFTER = new Map(
  Object.entries({ GETJOB: 20, WAITJOB: 20, QREAD: 250, ADDJOB: 250, ADDJOBS: 250, CRON: 250 }),
);

class RawCommands {
  #shared;
  /** A limit for each command that may block. With a shared one, GETJOBs could delay the ADDJOB that ends their wait. */
  #byName;

  /** @param {number} limit How many commands run at a time, not counting blocked ones. */
  constructor(limit) {
    this.#shared = new Semaphore(limit);
    this.#byName = new Map([...BLOCKED_AFTER.keys()].map((name) => [name, new Semaphore(limit)]));
  }

  /**
   * @template T
   * @param {import('./connection.js').Word} command
   * @param {() => Promise<T>} send
   */
  async run(command, send) {
    const name = String(command).toUpperCase();
    const permits = this.#byName.get(name) ?? this.#shared;
    await permits.acquire();
    const reply = send();
    const blockedAfter = BLOCKED_AFTER.get(name);
    try {
      await (blockedAfter === undefined ? reply : atMost(reply, blockedAfter));
    } finally {
      permits.release();
    }
    return reply;
  }
}

module.exports = { RawCommands };
