// Typed tasks: a queue whose bodies and results are JSON, with the options of its jobs.

'use strict';

const { GiveUp, JobFailed, NoResult, ResultDiscarded, TimedOut } = require('../errors.js');
const { refuseGenerator } = require('../handlers.js');
const { exactJson } = require('../json.js');
const { ADD_OPTIONS, given, refuseUnknown } = require('../options.js');
const { Then } = require('../then.js');
const { jobOptions, queueName } = require('../words.js');

/**
 * @typedef {import('../index.d.ts').AddOptions} AddOptions
 * @typedef {Pick<import('../index.d.ts').Disque, 'add' | 'addMany' | 'wait' | 'cancel'>} Client
 */

/** A delivery limit makes a job that keeps failing a dead letter. An option that is null leaves it to the queue. */
const DEFAULTS = { maxDeliveries: 5, keep: 3_600_000 };
/** How long a job may wait after it is due. With the server's default of one day, a weekend without workers would delete it. */
const DEFAULT_TTL = 30 * 86_400_000;

class TaskHandle {
  #disque;

  /**
   * @param {Client} disque
   * @param {string} id
   */
  constructor(disque, id) {
    this.#disque = disque;
    this.id = id;
  }

  /** @param {{ timeout?: number, signal?: AbortSignal }} [options] */
  async result(options) {
    refuseUnknown(options, ['timeout', 'signal']);
    const [{ state, reason, result }] = await this.#disque.wait(this.id, options);
    if (state === 'open') throw new TimedOut(`job ${this.id} has not ended yet`);
    // The queues of a topic have their own copies, each with its own result.
    if (reason === 'distributed') return null;
    if (reason !== 'acknowledged') throw new JobFailed(this.id, reason ?? state);
    if (result === undefined) throw new NoResult(`job ${this.id} is done, but its result was not stored`);
    return JSON.parse(String(result));
  }

  async cancel() {
    await this.#disque.cancel(this.id);
  }
}

class Task {
  #disque;
  #options;

  /**
   * @param {Client} disque
   * @param {string} queue
   * @param {AddOptions} [options]
   */
  constructor(disque, queue, options) {
    this.#disque = disque;
    this.queue = queueName(queue);
    this.#options = merge(DEFAULTS, options);
    jobOptions(given(this.#options));
  }

  /**
   * @param {unknown} data
   * @param {AddOptions} [options]
   */
  async enqueue(data, options) {
    return this.handle(await this.#disque.add(this.queue, exactJson(data), withTtl(merge(this.#options, options))));
  }

  /**
   * @param {unknown} data
   * @param {AddOptions} [options]
   */
  successor(data, options) {
    return new Then(this.queue, exactJson(data), withTtl(merge(this.#options, options)));
  }

  /** @param {string} id */
  handle(id) {
    return new TaskHandle(this.#disque, id);
  }
}

/**
 * @param {AddOptions} defaults
 * @param {AddOptions} [options]
 * @returns {AddOptions}
 */
function merge(defaults, options) {
  refuseUnknown(options, ADD_OPTIONS);
  const merged = { ...defaults, ...Object.fromEntries(Object.entries(options ?? {}).filter(([, value]) => value !== undefined)) };
  // The server accepts retry 0 only with one replica.
  return merged.retry === 0 ? { ...merged, replicate: merged.replicate ?? 1 } : merged;
}

/**
 * Adds the default TTL. The server counts a TTL from the command, so the delay is added to it.
 *
 * @param {AddOptions} options
 * @returns {AddOptions}
 */
function withTtl(options) {
  return options.ttl === undefined ? { ...options, ttl: DEFAULT_TTL + Number(options.delay ?? 0) } : options;
}

/**
 * The handler that runs a task's function.
 *
 * @param {(data: any, job: import('../index.d.ts').Job) => unknown} run
 * @param {(error: unknown, job: import('../index.d.ts').Job) => void} report
 */
function taskHandler(run, report) {
  if (typeof refuseGenerator(run) !== 'function') throw new TypeError('a task needs a function');
  return async (/** @type {import('../index.d.ts').Job} */ job) => {
    let data;
    try {
      data = job.json();
    } catch {
      throw new GiveUp(`the body does not fit the task ${job.queue}: it is not JSON`);
    }
    let returned;
    try {
      returned = refuseGenerator(await run(data, job));
    } catch (error) {
      // A job with retry 0, whose ID ends in an even number, never runs again. Its failure ends it.
      if (error instanceof GiveUp || Number.parseInt(job.id.slice(-1), 16) % 2) throw error;
      throw new GiveUp(String(error), { cause: error });
    }
    let result;
    try {
      result = exactJson(returned instanceof Then ? returned.result : returned);
    } catch (error) {
      // The function has done its work, so the job must not run again.
      report(new ResultDiscarded(`the job is acknowledged without its result: ${/** @type {Error} */ (error).message}`), job);
    }
    return returned instanceof Then ? Object.assign(Object.create(Then.prototype), returned, { result }) : result;
  };
}

module.exports = { Task, taskHandler };
