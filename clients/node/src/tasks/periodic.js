// Periodic tasks, as a worker declares them in code. reconciler.js makes the cluster's schedules match.

'use strict';

const { DECLARATION } = require('../internal.js');
const { given, refuseUnknown } = require('../options.js');
const { duration } = require('../words.js');

/** @typedef {{ name: string, job: ReturnType<import('./task.js').Task['successor']>, timing: object }} Periodic */

/** Marks the schedules that belong to workers. Others are never changed. */
const PREFIX = 'disque-task:';

class PeriodicTasks {
  /** @type {Map<string, Periodic>} By the name of the schedule. */
  #declared = new Map();

  /**
   * @param {import('./task.js').Task} task
   * @param {import('../index.d.ts').PeriodicOptions<unknown>} options
   */
  add(task, options) {
    if (options && 'partition' in options)
      throw new TypeError('a schedule takes no partition; schedule a task that enqueues a job for each customer');
    refuseUnknown(options, ['cron', 'every', 'tz', 'missed', 'name', 'overlap', 'data']);
    const { cron, every, tz, missed, name, overlap, data } = given(options);
    if ((cron === undefined) === (every === undefined)) throw new TypeError('a schedule needs either cron or every');
    if (every !== undefined) duration(every);
    const fullName = `${PREFIX}${task.queue}${name === undefined ? '' : `:${name}`}`;
    if (this.#declared.has(fullName))
      throw new TypeError(`two schedules of the task ${task.queue} need different names`);
    // With a key, the server skips a tick while the previous job is unfinished. A group keeps all ticks, in order.
    const group = task[DECLARATION].options.group ?? fullName;
    const apart = missed === 'all' ? { key: null, window: null, replace: false, group } : { key: fullName };
    this.#declared.set(fullName, {
      name: fullName,
      job: task.successor(data, overlap ? {} : apart),
      timing: { cron, every, tz, missed },
    });
  }

  get declared() {
    return [...this.#declared.values()];
  }
}

module.exports = { PREFIX, PeriodicTasks };
