// Keeps the cluster's schedules in line with the periodic tasks that a running worker declares. Setting an identical schedule
// changes nothing, so any number of workers may do this at once.

'use strict';

const { createHash } = require('node:crypto');

const { Refused } = require('../errors.js');
const { CLUSTER, DEFAULTS, PREPARE } = require('../internal.js');
const { warnOnce } = require('../options.js');
const { isOutage } = require('../replies.js');
const { PREFIX } = require('./periodic.js');
const { EMPTY, Ownership } = require('./schedule-owner.js');

/**
 * @typedef {import('./periodic.js').Periodic} Periodic
 * @typedef {import('../index.d.ts').Schedule} Schedule
 */

/** The time between two rounds, and the same for a worker whose queues have no schedules. */
const INTERVAL = 5000;
const IDLE_INTERVAL = 60_000;
/** The time until the round after a change of owner. The former owner may have renewed its record at the same moment. */
const CONFIRM_AFTER = 500;

/** Whether a later round would meet the same refusal. @param {unknown} error */
const isPermanent = (error) => error instanceof Refused && ['ERR', 'NOPERM'].includes(error.code) && !isOutage(error);

class Reconciler {
  #disque;
  #isStart;
  /** @type {Map<string, Ownership | null>} Null for a queue whose record this user may not read or write. */
  #ownerships = new Map();
  /** @type {Map<string, string>} By name, what was last sent, and the definition that the server made of it. */
  #applied = new Map();
  /** @type {Set<string>} The schedules that were paused when they were last listed. */
  #paused = new Set();
  /** @type {Set<string>} Those of them that were lost, and must be paused again. */
  #toPause = new Set();

  /**
   * @param {import('../client.js').Disque} disque
   * @param {boolean} isStart Whether the application has just started, and not only one more of its processes. Only then does the
   *   worker change schedules without knowing that its version is the newest.
   */
  constructor(disque, isStart) {
    this.#disque = disque;
    this.#isStart = isStart;
  }

  /** Whether no round has succeeded since the application has started. */
  get isStart() {
    return this.#isStart;
  }

  /**
   * Resolves to the milliseconds until the next round.
   *
   * @param {Periodic[]} declared
   * @param {string[]} queues Those of the tasks that the worker serves.
   */
  async round(declared, queues) {
    try {
      const pause = await this.#reconcile(
        declared.filter(({ job }) => queues.includes(job.queue)),
        queues,
      );
      this.#isStart = false;
      return pause;
    } catch (error) {
      for (const ownership of this.#ownerships.values()) ownership?.noteOutage();
      throw error;
    }
  }

  /**
   * @param {Periodic[]} declared
   * @param {string[]} queues
   */
  async #reconcile(declared, queues) {
    // The list is read before the records, since a new owner writes its record before its schedules.
    const all = await this.#disque
      .schedules()
      .catch((error) => (isPermanent(error) ? undefined : Promise.reject(error)));
    if (!all) {
      // A worker without periodic tasks needs no permission for CRON, and one with them may be able to set them.
      await this.#set(this.#isStart ? declared : [], []);
      return Infinity;
    }
    const listed = all.filter(
      (/** @type {Schedule} */ { name, queue }) => name.startsWith(PREFIX) && queues.includes(queue),
    );
    for (const { name, paused } of listed) this.#paused[paused ? 'add' : 'delete'](name);
    let pause = IDLE_INTERVAL;
    for (const queue of queues) {
      const [own, found] = [
        declared.filter(({ job }) => job.queue === queue),
        listed.filter((/** @type {Schedule} */ each) => each.queue === queue),
      ];
      if (own.length + found.length > 0) pause = Math.min(pause, await this.#reconcileQueue(queue, own, found));
    }
    return pause;
  }

  /**
   * @param {string} queue
   * @param {Periodic[]} declared
   * @param {Schedule[]} listed
   */
  async #reconcileQueue(queue, declared, listed) {
    const version = versionOf(declared);
    const known = this.#ownerships.get(queue);
    if (known !== null && known?.version !== version)
      this.#ownerships.set(queue, new Ownership(this.#disque[CLUSTER], queue, version));
    const role = await this.#findRole(queue);
    if (role === 'follower') return INTERVAL;
    const ownership = this.#ownerships.get(queue);
    const isOwner = role !== 'unknown';
    if (role === 'new owner') this.#applied.clear();
    if (isOwner || this.#isStart) {
      await this.#set(declared, listed);
      await this.#delete(listed.filter(({ name }) => !declared.some((each) => each.name === name)));
    } else if (ownership && !ownership.hasNewerOwner) {
      // While the record cannot be written, missing schedules are restored, but none is changed.
      await this.#set(
        declared.filter(({ name }) => !listed.some((each) => each.name === name)),
        listed,
      );
    }
    if (isOwner && version === EMPTY) await ownership?.release();
    return role === 'new owner' ? CONFIRM_AFTER : INTERVAL;
  }

  /**
   * Reads the queue's record, and renews or takes it if this version is to own the schedules.
   *
   * @param {string} queue
   * @returns {Promise<'owner' | 'new owner' | 'follower' | 'unknown'>}
   */
  async #findRole(queue) {
    const ownership = this.#ownerships.get(queue);
    if (!ownership) return 'unknown';
    try {
      await ownership.read();
      const { owner, version, mayLead } = ownership;
      if (!mayLead) return 'follower';
      if (version === EMPTY && owner === undefined) return 'unknown';
      await ownership.claim();
      return owner === undefined || owner === version ? 'owner' : 'new owner';
    } catch (error) {
      if (!(error instanceof Refused) || isOutage(error)) throw error;
      if (!isPermanent(error)) return 'unknown';
      this.#ownerships.set(queue, null);
      warnOnce(
        'DISQUE_SCHEDULES_SET_ONCE',
        `the schedules of ${queue} are set only when a worker starts, since it cannot use the queue ${queue}.schedules: ${error.message}`,
      );
      return 'unknown';
    }
  }

  /**
   * @param {Periodic[]} declared
   * @param {Schedule[]} listed
   */
  async #set(declared, listed) {
    for (const { name, job, timing, backoff } of declared) {
      const { bodies, options } = await job[PREPARE]();
      const defaults = Reflect.get(options, DEFAULTS);
      const shorter = backoff && defaults?.backoff ? { [DEFAULTS]: { ...defaults, backoff } } : {};
      const wanted = { ...options, ...shorter, ...timing, queue: job.queue, body: bodies[0] };
      const found = listed.find((each) => each.name === name);
      if (!found && this.#paused.has(name)) this.#toPause.add(name);
      if (!found || this.#applied.get(name) !== describe(wanted, found)) {
        await this.#disque.setSchedule(name, wanted).catch((error) => {
          if (error instanceof Refused) error.message += ` (in the schedule ${name})`;
          throw error;
        });
        this.#applied.set(name, describe(wanted, await this.#disque.schedule(name).catch(() => null)));
      }
      if (this.#toPause.has(name)) await this.#disque.pauseSchedule(name);
      this.#toPause.delete(name);
    }
  }

  /** @param {Schedule[]} schedules */
  async #delete(schedules) {
    try {
      for (const { name } of schedules) await this.#disque.deleteSchedule(name);
    } catch (error) {
      // A user may be allowed only to list schedules.
      if (!isPermanent(error)) throw error;
    }
  }
}

/** @param {Periodic[]} declared */
function versionOf(declared) {
  const texts = declared.map(({ name, job, timing }) => JSON.stringify([name, timing, String(job.body), job.options]));
  return declared.length === 0
    ? EMPTY
    : createHash('sha256').update(texts.sort().join('\n')).digest('hex').slice(0, 16);
}

/**
 * @param {object} wanted
 * @param {Schedule | null} found
 */
const describe = (wanted, found) =>
  JSON.stringify([wanted, found?.schedule, found?.tz, found?.missed, String(found?.body), found?.options]);

module.exports = { Reconciler, isPermanent };
