// Sends the committed rows of the outbox, and deletes them.

'use strict';

const { randomUUID } = require('node:crypto');

const { RESEND_PREFIX } = require('../adding.js');
const { MAX_MEMBERS } = require('../after.js');
const { DEFAULT_TIMEOUT, Deadline } = require('../deadline.js');
const { DisqueError, Refused } = require('../errors.js');
const { TASK_WORDS } = require('../internal.js');
const { withCall } = require('../options.js');
const { isOutage, wasAdmitted } = require('../replies.js');
const { asTaskJob, serverDefaults } = require('../tasks/options.js');
const { decodeJob } = require('./format.js');
const { Metrics } = require('./metrics.js');
const { OutboxTable } = require('./table.js');

/**
 * @typedef {import('./table.js').Row} Row
 * @typedef {import('./format.js').StoredJob} StoredJob
 * @typedef {object} Round What a sender does while it has the lock.
 * @property {string} [owner] Set once the lock is taken.
 * @property {number} sendsUntil
 * @property {string[]} sent
 * @property {{ id: string, error: string, postpone: boolean }[]} failures
 * @property {Set<string>} failedQueues
 */

const BATCH_ROWS = 200;
/** The time in which a round starts sends. With the deadline of the last one, the round ends before its lock does. */
const SEND_TIME = 4000;
/** How long a queue is skipped after a failure that concerns all its rows. */
const SKIP_TIME = 2000;
/** The time for which a generated key finds the job of a row that was sent but not deleted. */
const WINDOW = 3_600_000;
/** The part of its delay that a late row with `replace` keeps. Without it, it would run before the next can replace it. */
const REPLACE_TIME = 1000;

class Sender {
  #name;
  #pool;
  #table;
  #disque;
  #warn;
  #stopping;
  #metrics;
  /** @type {Map<string, number>} */
  #skippedUntil = new Map();
  #limit = BATCH_ROWS;

  /**
   * @param {string} name That of the table.
   * @param {import('../outbox.d.ts').OutboxPool} pool
   * @param {import('../client.js').Disque} disque
   * @param {(subject: string, text: string, cause: unknown) => void} warn
   * @param {{ stopping?: AbortSignal, metrics?: Metrics }} [polling] Those of a worker's sender.
   */
  constructor(name, pool, disque, warn, { stopping, metrics = new Metrics() } = {}) {
    this.#name = name;
    this.#pool = pool;
    this.#table = OutboxTable.inPool(name, pool);
    this.#disque = disque;
    this.#warn = warn;
    this.#stopping = stopping;
    this.#metrics = metrics;
  }

  async flush() {
    this.#resumeQueues();
    while (!this.#stopping?.aborted) {
      await this.#metrics.checkAgeIfDue(this.#table);
      /** @type {Round} */
      const round = { sendsUntil: 0, sent: [], failures: [], failedQueues: new Set() };
      try {
        if (!(await this.#sendBatch(round))) return;
      } finally {
        if (round.owner) await this.#table.delete(round.sent, round.owner);
      }
    }
  }

  /** These statements share a connection, because waiting for a busy pool would use up the round's time. @param {Round} round */
  #lockAndRead(round) {
    return OutboxTable.withConnection(this.#name, this.#pool, async (table) => {
      const [skipped, owner] = [[...this.#skippedUntil.keys()], randomUUID()];
      if (!(await table.probe(skipped))) return [];
      round.sendsUntil = performance.now() + SEND_TIME;
      if (!(await table.lock(owner))) return [];
      round.owner = owner;
      return table.read(skipped, this.#limit);
    });
  }

  /** Resolves to whether more rows may be due. @param {Round} round */
  async #sendBatch(round) {
    const limit = this.#limit;
    const rows = await this.#lockAndRead(round);
    if (rows.length === 0) return false;
    // Rows may be so large that reading a whole batch leaves no time to send any.
    const isLate = performance.now() >= round.sendsUntil;
    this.#limit = isLate ? 1 : Math.min(BATCH_ROWS, 2 * limit);
    if (isLate && limit === 1)
      throw new DisqueError(`locking and reading disque_outbox took more than ${SEND_TIME} ms`);
    await this.#sendInOrder(rows, round);
    for (const queue of round.failedQueues) this.#skippedUntil.set(queue, performance.now() + SKIP_TIME);
    // After a failure, resuming would let failing queues take turns in filling every batch.
    if (round.failedQueues.size === 0) this.#resumeQueues();
    this.#metrics.countErrors('send', round.failures.length);
    if (round.failures.length > 0) await this.#table.recordErrors(round.failures);
    return rows.length === limit || performance.now() >= round.sendsUntil;
  }

  #resumeQueues() {
    for (const [queue, end] of this.#skippedUntil) if (performance.now() >= end) this.#skippedUntil.delete(queue);
  }

  /**
   * Sends each row after the previous ones with its group or key. Those are one namespace, since `rerun` groups by its key.
   *
   * @param {Row[]} rows
   * @param {Round} round
   */
  async #sendInOrder(rows, round) {
    /** @type {Map<string, Promise<boolean>>} */
    const latest = new Map();
    const sends = rows.map((row) => {
      let job;
      try {
        job = decodeJob(row.job);
      } catch (error) {
        return this.#fail(row, error, {}, round);
      }
      const createdAt = performance.now() - Math.max(0, Number(row.age));
      const names = [job.options.group, job.options.key].flatMap((name) =>
        name == null ? [] : `${row.queue}\0${name}`,
      );
      const send = Promise.all(names.map((name) => latest.get(name) ?? true)).then(
        (earlier) => earlier.every(Boolean) && this.#send(row, job, createdAt, round),
      );
      for (const name of names) latest.set(name, send);
      return send;
    });
    await Promise.all(sends);
  }

  /**
   * Resolves to whether later rows may follow.
   *
   * @param {Row} row
   * @param {StoredJob} job
   * @param {number} createdAt
   * @param {Round} round
   */
  async #send(row, { token, body, options, after }, createdAt, round) {
    if (this.#stopping?.aborted || performance.now() >= round.sendsUntil) return false;
    try {
      const deadline = Deadline.ofTask(DEFAULT_TIMEOUT);
      const withState = options.key == null;
      const least = options.replace ? Math.min(options.delay, REPLACE_TIME) : 0;
      const delay = options.delay && Math.max(least, Math.ceil(createdAt + options.delay - performance.now()));
      const stated = { ...options, delay, ...(withState && { key: RESEND_PREFIX + token, window: WINDOW }) };
      // Earlier releases allowed more members than the server takes. Without the marker of tasks, the worker waits for them.
      const isTooLarge = after.ids.length > MAX_MEMBERS && !after.onlyIfSucceeded;
      const adding = withCall(asTaskJob(stated), { deadline, withState, after: isTooLarge ? undefined : after });
      if (isTooLarge) Object.assign(adding, { [TASK_WORDS]: serverDefaults(stated) });
      await this.#disque.add(row.queue, body, adding);
      round.sent.push(row.id);
      return true;
    } catch (error) {
      return this.#fail(row, error, { options, after }, round);
    }
  }

  /**
   * Returns whether later rows may follow.
   *
   * @param {Row} row
   * @param {any} error
   * @param {Partial<StoredJob>} job
   * @param {Round} round
   */
  #fail({ id, queue }, error, { options, after }, round) {
    // The user may lack only the permission to read the queue of a member.
    const ownCodes = ['ERR', options?.replicate != null && 'NOREPL', after?.ids.length && 'NOPERM'];
    const postpone =
      error instanceof Refused && !isOutage(error)
        ? ownCodes.includes(error.code)
        : error instanceof TypeError || error instanceof RangeError;
    // PostgreSQL stores neither NUL nor half a surrogate pair.
    const text = Buffer.from(String(error?.message).replaceAll('\0', ' ')).toString('utf8', 0, 1000);
    round.failures.push({ id: String(id), error: text, postpone });
    this.#warn(`a job for ${queue} stays unsent`, `row ${id}: ${text}`, error);
    // A replication timeout takes a whole round, so other queues get the next one.
    if (postpone && !wasAdmitted(error)) return true;
    round.failedQueues.add(queue);
    return false;
  }
}

module.exports = { Sender };
