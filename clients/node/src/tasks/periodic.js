// Periodic tasks, as a worker declares them in code. declarer.js sends them to the server.

'use strict';

const { DECLARATION, PREPARE, TASK_WORDS } = require('../internal.js');
const { given, refuseUnknown } = require('../options.js');
const { duration, scheduleWords } = require('../words.js');

/**
 * @typedef {import('../connection.js').Word} Word
 * @typedef {{ name: string, queue: string, words: () => Promise<Word[]> }} Periodic `words` resolves to its part of CRON DECLARE.
 */

/** The server begins the names of a task's schedules with this. */
const PREFIX = 'disque-task:';
/** The default backoff of a schedule that ticks more than once an hour. A job that waits for a retry holds up its ticks. */
const FREQUENT_BACKOFF = ['DEFAULT', 'BACKOFF', '1s..1m'];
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
    const { cron, every, tz, missed, name = '', overlap, data } = given(options);
    if ((cron === undefined) === (every === undefined)) throw new TypeError('a schedule needs either cron or every');
    if (every !== undefined) duration(every);
    const fullName = `${PREFIX}${task.queue}${name === '' ? '' : `:${name}`}`;
    if (this.#declared.has(fullName))
      throw new TypeError(`two schedules of the task ${task.queue} need different names`);
    if (missed === 'all' && !overlap && task[DECLARATION].options.retry === 0)
      throw new TypeError(`missed: 'all' needs a lease to keep the jobs of ${task.queue} apart: pass overlap: true`);
    const isFrequent = cron === undefined ? Number(every) < 3_600_000 : !AT_MOST_HOURLY.test(cron);
    // With a key, the server skips a tick while the previous job is unfinished. A group keeps all ticks, in order.
    const group = task[DECLARATION].options.group ?? fullName;
    const apart = missed === 'all' ? { key: null, window: null, replace: false, group } : { key: fullName };
    // A schedule takes no MAXWAIT, which the task may have for its other jobs.
    const job = task.successor(data, { maxWait: null, ...(overlap ? {} : apart) });
    const prepare = async () => {
      /** @type {{ bodies: string[], options: Record<string | symbol, any> }} */
      const { bodies, options } = await job[PREPARE]();
      if (isFrequent && !overlap && options.backoff === undefined) options[TASK_WORDS]?.push(...FREQUENT_BACKOFF);
      const words = scheduleWords({ ...given(options), cron, every, tz, missed }, bodies[0]);
      return [String(name), words.length, ...words];
    };
    /** @type {Word[] | undefined} */
    let words;
    this.#declared.set(fullName, { name: fullName, queue: task.queue, words: async () => (words ??= await prepare()) });
  }

  /** @param {string} queue */
  of(queue) {
    return [...this.#declared.values()].filter((each) => each.queue === queue);
  }
}

module.exports = { PeriodicTasks };
