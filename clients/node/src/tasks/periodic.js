// Periodic tasks. A worker declares them in code, and makes the cluster's schedules match when it starts.

'use strict';

const { Refused } = require('../errors.js');
const { PREPARE } = require('../internal.js');
const { given, refuseUnknown } = require('../options.js');
const { isOutage } = require('../replies.js');
const { duration } = require('../words.js');

/** Marks the schedules that belong to workers. Others are never changed. */
const PREFIX = 'disque-task:';

class PeriodicTasks {
  /** @type {Map<string, { job: ReturnType<import('./task.js').Task['successor']>, timing: object }>} By the name of the schedule. */
  #declared = new Map();

  /**
   * @param {import('./task.js').Task} task
   * @param {import('../index.d.ts').PeriodicOptions<unknown>} options
   */
  add(task, options) {
    refuseUnknown(options, ['cron', 'every', 'tz', 'missed', 'name', 'overlap', 'data']);
    const { cron, every, tz, missed, name, overlap, data } = given(options);
    if ((cron === undefined) === (every === undefined)) throw new TypeError('a schedule needs either cron or every');
    if (every !== undefined) duration(every);
    const fullName = `${PREFIX}${task.queue}${name === undefined ? '' : `:${name}`}`;
    if (this.#declared.has(fullName)) throw new TypeError(`two schedules of the task ${task.queue} need different names`);
    // With a key, the server skips a tick while the previous job is unfinished.
    this.#declared.set(fullName, { job: task.successor(data, overlap ? {} : { key: fullName }), timing: { cron, every, tz, missed } });
  }

  /**
   * Sets the declared schedules of these queues, and deletes those that are no longer declared. Setting the same schedule again
   * changes nothing, so any number of workers may do this at once.
   *
   * @param {import('../client.js').Disque} disque
   * @param {string[]} queues
   */
  async apply(disque, queues) {
    for (const [name, { job, timing }] of this.#declared) {
      if (!queues.includes(job.queue)) continue;
      const { bodies, options } = await job[PREPARE]();
      await disque.setSchedule(name, { ...options, ...timing, queue: job.queue, body: bodies[0] }).catch((error) => {
        if (error instanceof Refused) error.message += ` (in the schedule ${name})`;
        throw error;
      });
    }
    try {
      for (const { name, queue } of await disque.schedules()) {
        if (name.startsWith(PREFIX) && queues.includes(queue) && !this.#declared.has(name)) await disque.deleteSchedule(name);
      }
    } catch (error) {
      // A worker without schedules must not need the permission to manage them.
      if (!(error instanceof Refused) || isOutage(error)) throw error;
    }
  }
}

module.exports = { PeriodicTasks };
