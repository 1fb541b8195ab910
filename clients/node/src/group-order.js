// Sends the adds of one group in the order of their calls.
//
// A server keeps no order among commands that are under way together, not even on one connection if they have keys. Each add
// therefore waits for the previous one of its queue and group, whether that succeeds or fails.

'use strict';

const { DeadlinePassed } = require('./deadline.js');
const { Unreachable } = require('./errors.js');

/**
 * @typedef {import('./deadline.js').Deadline} Deadline
 * @typedef {object} Line The unfinished calls of one group.
 * @property {Promise<unknown>} ended Resolves when all of them have ended.
 * @property {number} calls
 * @property {number} addedAt When one has last succeeded.
 */

class GroupOrder {
  /** @type {Map<string, Line>} */
  #lines = new Map();

  /**
   * Calls `add` when the earlier calls of the group have ended. A call without a group does not wait.
   *
   * @template T
   * @param {{ queue: unknown, group: unknown, deadline?: Deadline }} call
   * @param {() => Promise<T>} add
   * @returns {Promise<T>}
   */
  run({ queue, group, deadline }, add) {
    return group === undefined || group === null ? add() : this.#runInTurn(`${queue} ${group}`, deadline, add);
  }

  /**
   * @template T
   * @param {string} name
   * @param {Deadline | undefined} deadline
   * @param {() => Promise<T>} add
   */
  async #runInTurn(name, deadline, add) {
    const line = this.#lines.get(name) ?? { ended: Promise.resolve(), calls: 0, addedAt: -Infinity };
    const [earlier, own] = [line.ended, Promise.withResolvers()];
    // A call that gives up early must not let later ones overtake the add that is under way.
    line.ended = earlier.then(() => own.promise);
    this.#lines.set(name, line);
    try {
      if (line.calls++ > 0) await waitFor(earlier, line, deadline);
      const added = await add();
      line.addedAt = performance.now();
      return added;
    } finally {
      own.resolve(undefined);
      if (--line.calls === 0) this.#lines.delete(name);
    }
  }
}

/**
 * A long line may outlast the deadline, as long as its jobs are being added.
 *
 * @param {Promise<unknown>} earlier
 * @param {Line} line
 * @param {Deadline} [deadline]
 */
async function waitFor(earlier, line, deadline) {
  try {
    await (deadline ? deadline.race(earlier, () => line.addedAt) : earlier);
  } catch (error) {
    if (!(error instanceof DeadlinePassed)) throw error;
    throw new Unreachable(
      `the job was not sent, since earlier jobs of its group were not added within the call's ${deadline?.length} ms`,
    );
  }
}

module.exports = { GroupOrder };
