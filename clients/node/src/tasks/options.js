// The options of a task's jobs: their names, and what the server is told of them.

'use strict';

const { TASK_WORDS } = require('../internal.js');
const { TASK_FORMAT } = require('../markers.js');
const { refuseWrongType } = require('../option-types.js');
const { JOB_OPTIONS, given, refuseUnknown } = require('../options.js');
const { jobOptions } = require('../words.js');

/** @typedef {Record<string, any>} Options With the names of `add`. Null asks for the server's default instead of that of tasks. */

/** @type {Record<string, string>} Clearer names for options of `add`. */
const ALIASES = { lease: 'retry', enqueueTimeout: 'timeout', maxAttempts: 'maxDeliveries' };

/** @type {Record<string, string>} Options of `add` that a task refuses, since they mean something else in other task queues. */
const MISLEADING = {
  timeout: "use 'timeLimit' to limit an attempt, or 'enqueueTimeout' to limit enqueueing",
  retry: "use 'maxAttempts' for the number of attempts, or 'lease' for how long a dead worker's job waits",
};
const TASK_OPTIONS = [...JOB_OPTIONS.filter((name) => !(name in MISLEADING)), ...Object.keys(ALIASES)];

/** Two of the server's defaults for tasks, for where it cannot be asked. */
const DEFAULT_ATTEMPTS = 14;
const DEFAULT_KEEP = 3_600_000;

/** @type {[option: string, words: string[]][]} The server's defaults for plain jobs, which null asks for. */
const SERVER_DEFAULTS = [
  ['maxDeliveries', ['DEFAULT', 'MAXDELIVERIES', '0']],
  ['backoff', ['DEFAULT', 'BACKOFF', 'default']],
  ['keep', ['DEFAULT', 'KEEP', '0']],
  ['retry', ['DEFAULT', 'RETRY', '5m']],
];
const MARKER = ['TASKFORMAT', String(TASK_FORMAT)];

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
 * @returns {Options}
 */
function mergeOptions(task, call) {
  const merged = { ...task, ...call };
  // The server accepts retry 0 only with one replica.
  if (merged.retry === 0) merged.replicate ??= 1;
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

/** Adds the defaults that a test sees, where there is no policy. @param {Options} options */
const withPlainDefaults = (options) => ({ maxDeliveries: DEFAULT_ATTEMPTS, keep: DEFAULT_KEEP, ...options });

/** The words for the options that are null. @param {Options} options */
const serverDefaults = (options) => SERVER_DEFAULTS.flatMap(([name, words]) => (options[name] === null ? words : []));

/**
 * Returns the options for `add`. They mark the job as a task's, so the server gives it the defaults of tasks.
 *
 * @param {Options} options
 * @returns {Options}
 */
function asTaskJob(options) {
  const { ttl, delay } = options;
  /** @type {Record<string | symbol, any>} V8 is slow to add a property after a spread. */
  const all = Object.assign({}, options);
  all[TASK_WORDS] = MARKER.concat(serverDefaults(options));
  // The server counts a TTL from the command, so the delay is added to it.
  if (ttl > 0 && delay > 0) all.ttl = Number(delay) + Number(ttl);
  return all;
}

module.exports = {
  DEFAULT_ATTEMPTS,
  applyCostFunction,
  readOptions,
  mergeOptions,
  withPlainDefaults,
  serverDefaults,
  asTaskJob,
};
