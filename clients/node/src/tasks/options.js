// The options of a task's jobs: their names and their defaults.

'use strict';

const { DEFAULTS } = require('../internal.js');
const { refuseWrongType } = require('../option-types.js');
const { JOB_OPTIONS, given, refuseUnknown } = require('../options.js');
const { jobOptions, milliseconds } = require('../words.js');

/** @typedef {Record<string, any>} Options With the names of `add`. Null leaves an option to the queue's policy. */

/** @type {Record<string, string>} Clearer names for options of `add`. */
const ALIASES = { lease: 'retry', enqueueTimeout: 'timeout', maxAttempts: 'maxDeliveries' };

/** @type {Record<string, string>} Options of `add` that a task refuses, since they mean something else in other task queues. */
const MISLEADING = {
  timeout: "use 'timeLimit' to limit an attempt, or 'enqueueTimeout' to limit enqueueing",
  retry: "use 'maxAttempts' for the number of attempts, or 'lease' for how long a dead worker's job waits",
};
const TASK_OPTIONS = [...JOB_OPTIONS.filter((name) => !(name in MISLEADING)), ...Object.keys(ALIASES)];

/** A delivery limit makes a job that keeps failing a dead letter. */
const DEFAULT_ATTEMPTS = 14;
/** With those attempts, a job outlasts an outage of two hours. */
const DEFAULT_BACKOFF = '1s..1h';
/** The default that queued jobs of 0.12.0 have. They have no default backoff. */
const EARLIER_ATTEMPTS = 5;
const DEFAULT_KEEP = 3_600_000;
/** How long the jobs of a worker that has died wait for another. */
const DEFAULT_LEASE = 60_000;
const MIN_LEASE = 1000;
/** The lease that the server gives by default: a tenth of the TTL, up to this limit. */
const SERVER_LEASE = 300_000;
/** The attribute that tells a worker not to apply its task's options to a job. */
const OWN_OPTIONS = 'disque-options';

/**
 * Checks options, and returns those that are given, under the names of `add`.
 *
 * @param {string} queue
 * @param {Options | null | undefined} options
 * @param {string[]} others Further options that the caller knows. They are left out of the result.
 * @returns {Options}
 */
function readOptions(queue, options, others) {
  if (options === undefined || options === null) return {};
  for (const [name, advice] of Object.entries(MISLEADING))
    if (options[name] !== undefined) throw new TypeError(`the task ${queue} has no option '${name}'; ${advice}`);
  refuseUnknown(typeof options.cost === 'function' ? { ...options, cost: null } : options, [
    ...TASK_OPTIONS,
    ...others,
  ]);
  /** @type {Options} */
  const read = {};
  for (const [name, value] of Object.entries(options)) {
    if (value === undefined || others.includes(name)) continue;
    const plainName = ALIASES[name] ?? name;
    if (plainName in read) {
      const alias = Object.keys(ALIASES).find((each) => ALIASES[each] === plainName);
      throw new TypeError(`${alias} and ${plainName} are two names of one option; give one of them`);
    }
    read[plainName] = value;
  }
  // What `rerun` needs may come with the call.
  jobOptions(given({ ...read, rerun: false }));
  return read;
}

/**
 * Returns the options that the application has stated for one job.
 *
 * @param {Options} task The options of the task object.
 * @param {Options} call The options of this call.
 * @param {Options} declared The options that the task's worker is known to have.
 * @returns {Options}
 */
function mergeOptions(task, call, declared) {
  const merged = { ...task, ...call };
  // The server accepts retry 0 only with one replica.
  if (merged.retry === 0) merged.replicate ??= 1;
  // A worker takes these values for defaults, and would replace them with those of its task.
  /** @type {(name: string, usual: number) => boolean} */
  const isMistakable = (name, usual) =>
    (merged[name] === usual || merged[name] === null) && merged[name] !== declared[name];
  if (isMistakable('maxDeliveries', EARLIER_ATTEMPTS) || isMistakable('retry', SERVER_LEASE))
    merged.attributes = { ...merged.attributes, [OWN_OPTIONS]: 'own' };
  return merged;
}

/**
 * Replaces the function `cost` by its result, or by `costs` for several jobs.
 *
 * @param {string} queue
 * @param {Options} options
 * @param {unknown[]} items
 */
function applyCostFunction(queue, options, items) {
  const { cost: costOf } = options;
  const costs = items.map((data) => costOf(data));
  for (const cost of costs) refuseWrongType('cost', cost, 'cost', `the result of the cost function of ${queue}`);
  Object.assign(options, costs.length === 1 ? { cost: costs[0] } : { cost: undefined, costs });
}

/**
 * Returns the first and the longest delay, for any form of the option `backoff`.
 *
 * @param {import('../index.d.ts').Backoff} backoff
 */
function boundsOf(backoff) {
  const delays = typeof backoff === 'string' ? backoff.split('..').map(milliseconds) : [backoff].flat();
  return [delays[0], delays[delays.length - 1]];
}

/** Adds the defaults that a test sees, where there is no policy. @param {Options} options */
const withPlainDefaults = (options) => ({ maxDeliveries: DEFAULT_ATTEMPTS, keep: DEFAULT_KEEP, ...options });

/**
 * Adds the defaults of those options that the application has not stated.
 *
 * @param {Options} options
 * @returns {Options}
 */
function withDefaults(options) {
  const { ttl, delay } = options;
  // A short TTL needs a short lease, or the job would expire before its retry.
  const lease = ttl > 0 ? Math.min(DEFAULT_LEASE, Math.max(MIN_LEASE, Math.round(ttl / 10))) : DEFAULT_LEASE;
  const defaults = {
    retry: options.retry === undefined && lease,
    keep: options.keep === undefined && DEFAULT_KEEP,
    maxDeliveries: options.maxDeliveries === undefined && DEFAULT_ATTEMPTS,
    backoff: options.backoff === undefined && DEFAULT_BACKOFF,
  };
  /** @type {Record<string | symbol, any>} V8 is slow to add a property after a spread. */
  const all = Object.assign({}, options);
  all[DEFAULTS] = defaults;
  // The server counts a TTL from the command, so the delay is added to it.
  if (ttl > 0 && delay > 0) all.ttl = Number(delay) + Number(ttl);
  return all;
}

module.exports = {
  DEFAULT_ATTEMPTS,
  DEFAULT_BACKOFF,
  EARLIER_ATTEMPTS,
  SERVER_LEASE,
  OWN_OPTIONS,
  applyCostFunction,
  boundsOf,
  readOptions,
  mergeOptions,
  withPlainDefaults,
  withDefaults,
};
