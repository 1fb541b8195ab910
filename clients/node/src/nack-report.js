// Lets a worker learn what its NACK has done. `Disque.nack`, which an application may override, returns only a count.

'use strict';

const { Refused, ReplyLost } = require('./errors.js');
const { isUnknownForm } = require('./replies.js');

/** What the NACKs for one delivery have found out. */
class NackReport {
  /** The reply to WITHSTATE. Servers before 0.10.0 have none, which says as little as `accepted`. */
  #state = 'accepted';
  #hasLostReply = false;

  /** Whether this delivery's failure has dead-lettered the job. @param {boolean} isExpected */
  isDead(isExpected) {
    if (this.#state === 'accepted') return isExpected;
    return this.#state === 'dead' || (this.#state === 'already-dead' && this.#hasLostReply);
  }

  /**
   * Resolves to the count of a plain NACK, or to nothing if the server does not know WITHSTATE.
   *
   * @param {Promise<unknown>} reply To NACK WITHSTATE.
   */
  async read(reply) {
    try {
      this.#state = String(await reply);
    } catch (error) {
      this.#hasLostReply ||= error instanceof ReplyLost;
      // This is not remembered, since the nodes may be upgraded.
      if (isUnknownForm(error) || (error instanceof Refused && error.code === 'BADID')) return undefined;
      throw error;
    }
    return Number(this.isDead(false) || !['unchanged', 'already-dead'].includes(this.#state));
  }
}

module.exports = { NackReport };
