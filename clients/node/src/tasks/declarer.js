// Tells the server the options and the schedules of the tasks that a worker serves, and keeps repeating them. The server applies
// them to the jobs of all producers, and decides between the versions of an application during a deploy.

'use strict';

const { DisqueError, Refused } = require('../errors.js');
const { given } = require('../options.js');
const { isOutage } = require('../replies.js');
const { atMost, sleep } = require('../timing.js');
const { jobOptions } = require('../words.js');
const { serverDefaults } = require('./options.js');

/**
 * @typedef {object} Served
 * @property {string} queue
 * @property {{ options: import('./options.js').Options, isPartitioned: boolean, hasFailureHook: boolean }} task
 * @property {import('./periodic.js').Periodic[]} schedules
 * @typedef {object} Host What the declarer needs of its worker.
 * @property {(error: unknown) => void} report
 * @property {(error: unknown) => void} fail Stops the worker.
 * @property {import('../processes/link.js').SupervisorLink} [supervisor]
 */

/** The time between two rounds, and the same after one that has failed. */
const [INTERVAL, RETRY] = [5000, 1000];
/** How long the first fetch waits for a node that does not answer DECLARE. */
const FIRST_WAIT = 3000;

/** Whether a later round would meet the same error. @param {unknown} error */
const isPermanent = (error) =>
  error instanceof Refused
    ? ['ERR', 'NOPERM'].includes(error.code) && !isOutage(error)
    : !(error instanceof DisqueError);

/** Such an error also meets the worker's fetches, which report it. @param {unknown} error */
const affectsFetches = (error) =>
  isOutage(error) || (error instanceof Refused && ['NOAUTH', 'WRONGPASS'].includes(error.code));

class Declarer {
  #cluster;
  #served;
  #host;
  /** @type {Promise<void> | undefined} */
  #first;
  /** @type {Set<string>} The tasks without schedules for which the user may not use CRON. */
  #withoutCron = new Set();
  /** @type {Set<string>} The errors since the last round that has succeeded. */
  #reported = new Set();

  /**
   * @param {import('../cluster.js').Cluster} cluster
   * @param {Served[]} served
   * @param {Host} host
   */
  constructor(cluster, served, host) {
    this.#cluster = cluster;
    this.#served = served;
    this.#host = host;
  }

  /** Resolves when the worker may fetch: a node has accepted or refused the options. Rejects during an outage. */
  beforeFetch() {
    const declare = async () => {
      const errors = (await this.#declareOptions()).filter(affectsFetches);
      if (errors.length === 0) return;
      this.#first = undefined;
      throw errors[0];
    };
    return (this.#first ??= atMost(declare(), FIRST_WAIT));
  }

  /** Keeps trying through an outage, and while a node lacks disk space or memory. Never rejects. @param {AbortSignal} stopping */
  async run(stopping) {
    const { supervisor, fail } = this.#host;
    let isStart = supervisor?.isFirstStart ?? true;
    // A retiring process may have older code than its replacement.
    while (this.#served.length > 0 && !stopping.aborted && !supervisor?.isRetiring) {
      const [ofOptions, ofRemovals, ofSchedules] = await Promise.all([
        this.#declareOptions(),
        this.#declareNoSchedules(),
        this.#declareSchedules(),
      ]);
      if (stopping.aborted) return;
      if (isStart && ofSchedules.some(isPermanent)) return fail(ofSchedules.find(isPermanent));
      if (isStart && ofSchedules.length === 0) {
        isStart = false;
        supervisor?.send({ type: 'scheduled' });
      }
      const errors = [...ofOptions, ...ofRemovals, ...ofSchedules];
      this.#reportOnce(errors);
      await sleep(errors.every(isPermanent) ? INTERVAL : RETRY, stopping);
    }
  }

  /** @param {unknown[]} errors */
  #reportOnce(errors) {
    if (errors.length === 0) this.#reported.clear();
    for (const error of errors.filter((each) => !affectsFetches(each)))
      if (this.#reported.size < this.#reported.add(String(error)).size) this.#host.report(error);
  }

  /** Like the next two methods, it resolves to the errors. */
  #declareOptions() {
    const declare = async (/** @type {Served} */ { queue, task }) =>
      this.#cluster
        .send(['DECLARE', queue, ...declaredOptions(task)], { repeatable: true })
        .catch((error) => rethrowIn(`the options of the task ${queue}`, error));
    return errorsOf(this.#served.map(declare));
  }

  /** Removes the last schedule of a task. A worker without periodic tasks needs no permission for that. */
  #declareNoSchedules() {
    const declare = (/** @type {Served} */ { queue }) =>
      this.#cluster
        .send(['CRON', 'DECLARE', queue], { repeatable: true })
        .catch((error) => (error?.code === 'NOPERM' ? this.#withoutCron.add(queue) : Promise.reject(error)));
    const tasks = this.#served.filter(({ queue, schedules }) => !schedules.length && !this.#withoutCron.has(queue));
    return errorsOf(tasks.map(declare));
  }

  /** These commands may wait for the disk. Sent together, each would open a connection. */
  async #declareSchedules() {
    const errors = [];
    for (const { queue, schedules } of this.#served.filter(({ schedules }) => schedules.length > 0)) {
      try {
        const words = await Promise.all(schedules.map((schedule) => schedule.words()));
        await this.#cluster
          .send(['CRON', 'DECLARE', queue, ...words.flat()], { lane: 'pipeline', repeatable: true })
          .catch((error) => rethrowIn(`the schedule ${schedules.map(({ name }) => name).join(' or ')}`, error));
      } catch (error) {
        errors.push(error);
        if (isOutage(error)) break;
      }
    }
    return errors;
  }
}

/** The options of DECLARE: only what the task states. @param {Served['task']} task */
function declaredOptions({ options, isPartitioned, hasFailureHook }) {
  const { retry, keep, backoff, cost } = given(options);
  // Only a producer can give a job a lease of 0.
  const isAtMostOnce = retry !== undefined && Number(retry) === 0;
  const maxDeliveries = isAtMostOnce ? 1 : options.maxDeliveries;
  const stated = {
    maxDeliveries: maxDeliveries ?? undefined,
    retry: isAtMostOnce ? undefined : retry,
    cost: typeof cost === 'function' ? undefined : cost,
    backoff,
    keep,
  };
  const defaults = serverDefaults({ maxDeliveries, backoff: options.backoff });
  return [
    ...jobOptions(stated),
    ...defaults,
    ...(isPartitioned ? ['FAIR'] : []),
    ...(hasFailureHook ? ['FAILUREHOOK'] : []),
  ];
}

/**
 * @param {string} subject What the server has refused.
 * @param {unknown} error
 */
function rethrowIn(subject, error) {
  if (error instanceof Refused && !affectsFetches(error)) error.message += ` (in ${subject})`;
  throw error;
}

/** @param {Promise<unknown>[]} calls */
const errorsOf = async (calls) =>
  (await Promise.allSettled(calls)).flatMap((result) => (result.status === 'rejected' ? [result.reason] : []));

module.exports = { Declarer };
