// Periodic tasks, as a worker declares them in code. reconciler.js makes the cluster's schedules match.

'use strict';

const { DECLARATION } = require('../internal.js');
const { given, refuseUnknown } = require('../options.js');
const { duration } = require('../words.js');

/** @typedef {{ name: string, job: ReturnType<import('./task.js').Task['successor']>, timing: object, backoff?: [number, number] }} Periodic */

/** Marks the schedules that belong to workers. Others are never changed. */
const PREFIX = 'disque-task:';
/** @type {[number, number]} The default backoff of a schedule that ticks more than once an hour. A job that waits for a retry holds up its ticks. */
const FREQUENT_BACKOFF = [1000, 60_000];
/** Matches a macro such as `@daily`, and five fields with a single minute. */
const AT_MOST_HOURLY = /^\s*(@|\d+(\s+\S+){4}\s*$)/;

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
    if (missed === 'all' && !overlap && task[DECLARATION].options.retry === 0)
      throw new TypeError(`missed: 'all' needs a lease to keep the jobs of ${task.queue} apart: pass overlap: true`);
    const isFrequent = cron === undefined ? Number(every) < 3_600_000 : !AT_MOST_HOURLY.test(cron);
    // With a key, the server skips a tick while the previous job is unfinished. A group keeps all ticks, in order.
    const group = task[DECLARATION].options.group ?? fullName;
    const apart = missed === 'all' ? { key: null, window: null, replace: false, group } : { key: fullName };
    this.#declared.set(fullName, {
      name: fullName,
      job: task.successor(data, overlap ? {} : apart),
      timing: { cron, every, tz, missed },
      backoff: isFrequent && !overlap ? FREQUENT_BACKOFF : undefined,
    });
  }

  get declared() {
    return [...this.#declared.values()];
  }
}

module.exports = { PREFIX, PeriodicTasks };
