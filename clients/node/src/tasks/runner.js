// A typed task, as a worker runs it: from the body of a job to the function's data, and from its value to the result.

'use strict';

const { DisqueError, GiveUp, ResultDiscarded, Snooze, TryAgain } = require('../errors.js');
const { headline, headlineWithCause, membersOf } = require('../failure-text.js');
const { checkReturned, inOwnContext, refuseGenerator } = require('../handlers.js');
const { isAtLeastOnce } = require('../ids.js');
const { stringifyExactly } = require('../integers.js');
const { CLUSTER, STATE } = require('../internal.js');
const { showDelivered } = require('../job-lookup.js');
const { MAX_RESULT_BYTES } = require('../json.js');
const { NO_RESULT, TASK_FORMAT } = require('../markers.js');
const { refuseNestedSuccessors } = require('../successors.js');
const { Then } = require('../then.js');
const { atMost } = require('../timing.js');
const { decodeBody } = require('./body.js');
const { TaskHandle } = require('./handle.js');
const { readEndings } = require('./outcomes.js');
const { resultJson } = require('./result.js');
const { applySchema, describeLoss } = require('./schema.js');
const { checkMembers, mayFitNewerWorker, wasEnqueuedAsTask } = require('./unmarked.js');

/**
 * @typedef {import('../client.js').Job} Job
 * @typedef {object} Context
 * @property {import('../client.js').Disque} disque
 * @property {(error: unknown, job: Job) => void} report
 * @property {number} deployWindow How long a job may wait for a worker that understands it.
 */

const NEEDS_NEWER_WORKER = /^NeedsNewerWorker: since (\S+): /;
/** The bounds of the pause before such a job is offered again. */
const SHORTEST_PAUSE = 1000;
const LONGEST_PAUSE = 30_000;
/** How long a worker waits for `onFinalFailure`. It may need a lock that a hung job holds. */
const HOOK_TIMEOUT = 30_000;
/** How the keys of a callback or a barrier begin. */
const RESERVED_KEY = Buffer.from('"$');

class TaskRunner {
  #run;
  #schema;
  #context;
  #retryOn;
  #giveUpOn;
  #onFinalFailure;

  /**
   * @param {(data: any, job: any) => unknown} run With `chunk`, it gets a list of each.
   * @param {import('./task.js').Declaration & { retryOn?: unknown, giveUpOn?: unknown, onFinalFailure?: Function }} declaration
   * @param {Context} context
   */
  constructor(run, { options, schema, isPartitioned, chunking, retryOn, giveUpOn, onFinalFailure }, context) {
    if (typeof refuseGenerator(run) !== 'function') throw new TypeError('a task needs a function');
    this.options = options;
    this.isPartitioned = isPartitioned;
    this.chunking = chunking;
    this.#run = run;
    this.#schema = schema;
    this.#context = context;
    this.#retryOn = errorClasses('retryOn', retryOn);
    this.#giveUpOn = errorClasses('giveUpOn', giveUpOn);
    if (onFinalFailure !== undefined && typeof refuseGenerator(onFinalFailure) !== 'function')
      throw new TypeError('onFinalFailure must be a function');
    this.#onFinalFailure = onFinalFailure;
    this.hasFailureHook = onFinalFailure !== undefined;
  }

  /**
   * Unwraps the body of a job, and sets `job.batch`. It runs before the hooks and the time limit, which are for the function.
   * Throws `Snooze` for a job of a later format, and like `checkMembers` for a callback of an earlier release.
   *
   * @param {Job} job
   * @returns {Promise<boolean>} Whether there is a function to run.
   */
  async open(job) {
    const { taskFormat } = job[STATE];
    if (taskFormat > TASK_FORMAT)
      throw await this.#leaveToNewerWorker(
        job,
        `the job has format ${taskFormat}, and this package reads ${TASK_FORMAT}`,
      );
    const { batch, isBarrier } = this.unpack(job);
    if (batch.members.length > 0) await checkMembers(this.#context.disque, job, batch);
    return !isBarrier;
  }

  /** The part of `open` that does not wait. @param {Job} job */
  unpack(job) {
    const content = unwrap(job);
    const batch = content.batch.members.map(([queue, id]) => new TaskHandle(this.#context.disque, queue, id));
    Object.assign(job, { batch });
    return content;
  }

  /** The task's handler. @param {Job} job */
  handle(job) {
    const report = (/** @type {Error} */ error) => this.#context.report(error, job);
    if (!this.#schema) return this.#call(parseBody(job), job, report);
    const data = this.#data(job, (why) => this.#leaveToNewerWorker(job, why));
    return (async () => await this.#call(await data, job, report))();
  }

  /** Like `handle`, but without a server. Data that does not fit and a result that is not JSON are thrown. @param {Job} job */
  async handleInTest(job) {
    const data = await this.#data(job, async (why) => new TypeError(why));
    return this.#call(data, job, rethrow);
  }

  /**
   * The handler of a task with `chunk`. Resolves to the ending of each job whose body fits.
   *
   * @param {import('./chunks.js').ChunkCall} call
   * @param {'worker' | 'test'} mode As with `handle` and `handleInTest`.
   * @returns {Promise<import('./chunks.js').Ending[]>}
   */
  async handleChunk(call, mode) {
    const items = await this.#items(call, mode);
    const [jobs, run] = [call.included, this.#run];
    if (jobs.length === 0) return [];
    let endings;
    try {
      const returned = await inOwnContext(() => run(items, [...jobs]));
      endings = await readEndings(nameOf(jobs[0]), returned, jobs.length);
    } catch (error) {
      jobs[0][STATE].isHopeless = this.#isHopeless(error);
      throw error;
    }
    const result = `${NO_RESULT}its chunk has returned one value for all jobs`;
    if (!endings) return jobs.map(() => ({ failed: false, result }));
    return endings.map((ending, at) => {
      const job = jobs[at];
      const report = (/** @type {Error} */ error) =>
        mode === 'test' ? rethrow(error) : this.#context.report(error, job);
      if (!ending.failed) return { failed: false, result: this.#encode(ending.result, job, report) };
      job[STATE].isHopeless = this.#isHopeless(ending.error);
      return ending;
    });
  }

  /**
   * Resolves to the data of the jobs whose bodies fit, and records the others in the call.
   *
   * @param {import('./chunks.js').ChunkCall} call
   * @param {'worker' | 'test'} mode
   */
  async #items({ jobs, misfits }, mode) {
    /** @type {(job: Job) => Promise<unknown>} */
    const read = (job) =>
      this.#data(job, async (why) => (mode === 'test' ? new TypeError(why) : this.#leaveToNewerWorker(job, why))).catch(
        (error) => misfits.set(job, error),
      );
    return (await Promise.all(jobs.map(read))).filter((_, at) => !misfits.has(jobs[at]));
  }

  /**
   * @param {unknown} data
   * @param {Job} job
   * @param {(error: Error) => void} report
   */
  async #call(data, job, report) {
    let returned;
    try {
      const run = this.#run;
      returned = refuseNestedSuccessors(checkReturned(await inOwnContext(() => run(data, job))));
      if (returned instanceof Promise) returned = await returned;
    } catch (error) {
      job[STATE].isHopeless = this.#isHopeless(error);
      // A job with retry 0 never runs again. Its failure ends it.
      if (error instanceof GiveUp || isAtLeastOnce(job.id)) throw error;
      throw new GiveUp(headlineWithCause(error), { cause: error });
    }
    return this.#encode(returned, job, report);
  }

  /**
   * Returns the job's result as JSON, within its successor if it has one.
   *
   * @param {unknown} returned
   * @param {Job} job
   * @param {(error: Error) => void} report
   */
  #encode(returned, job, report) {
    let result;
    try {
      const value = returned instanceof Then ? returned.result : returned;
      result = resultJson(value, job[STATE].taskFormat > 0);
      const bytes = job[STATE].node ? Buffer.byteLength(result) : 0;
      if (bytes > MAX_RESULT_BYTES) throw new RangeError(`it has ${bytes} bytes, and the limit is ${MAX_RESULT_BYTES}`);
    } catch (error) {
      // The function has done its work, so the job must not run again.
      const why = error instanceof Error ? error.message : headline(error);
      report(new ResultDiscarded(`the job is acknowledged without its result: ${why}`));
      result = NO_RESULT + why.slice(0, 1000);
    }
    if (!(returned instanceof Then)) return result;
    return Object.assign(Object.create(Then.prototype), returned, { result });
  }

  /**
   * Calls `onFinalFailure` for a job that has been dead-lettered. Never rejects.
   *
   * @param {Job} job
   * @param {unknown} error
   */
  async afterDeadLetter(job, error) {
    const [hook, { report }] = [this.#onFinalFailure, this.#context];
    if (!hook) return;
    let hasEnded = false;
    const call = async () => {
      // A job whose process has died comes unopened.
      if (!('batch' in job)) this.unpack(job);
      const data = parseBody(job);
      const { value, problem } = this.#schema ? await applySchema(this.#schema, job.text, 'worker') : { value: data };
      if (problem) throw new DisqueError(`onFinalFailure is not called, since the body does not fit: ${problem}`);
      refuseGenerator(await inOwnContext(() => hook(value, error, job)));
    };
    const ended = call().catch((thrown) => report(thrown, job));
    await atMost(
      ended.then(() => (hasEnded = true)),
      HOOK_TIMEOUT,
    );
    if (!hasEnded) report(new DisqueError(`onFinalFailure has not ended within ${HOOK_TIMEOUT / 1000} s`), job);
  }

  /**
   * Whether the task's options rule out a retry after its function has thrown this. An `AggregateError` is hopeless only if
   * all its members are, since `Promise.any` needs just one of them to succeed.
   *
   * @param {unknown} error
   * @param {unknown[]} [around] The `AggregateError`s that it is in.
   * @returns {boolean}
   */
  #isHopeless(error, around = []) {
    if (error instanceof TryAgain) return false;
    if (error instanceof GiveUp || this.#giveUpOn?.some((type) => error instanceof type)) return true;
    const path = [...around, error];
    const members = around.includes(error) ? [] : membersOf(error);
    if (members.length > 0) return members.every((member) => this.#isHopeless(member, path));
    return this.#retryOn?.some((type) => path.some((each) => each instanceof type)) === false;
  }

  /**
   * @param {Job} job
   * @param {(why: string) => Promise<Error>} onMismatch
   */
  async #data(job, onMismatch) {
    const data = parseBody(job);
    if (!this.#schema) return data;
    const { value, problem, unknown } = await applySchema(this.#schema, job.text, 'worker');
    const mismatch = (/** @type {string} */ why) => onMismatch(`the body does not fit the task ${nameOf(job)}: ${why}`);
    if (problem) throw await mismatch(problem);
    // A newer worker may know the field. The body of a plain job, such as a webhook's, often has more than its task wants.
    if (unknown?.length && (await this.#isOfTask(job))) throw await mismatch(describeLoss(unknown));
    return value;
  }

  /** @param {Job} job */
  async #isOfTask(job) {
    if (job[STATE].taskFormat > 0) return true;
    return wasEnqueuedAsTask(job.id, await showDelivered(this.#context.disque[CLUSTER], job));
  }

  /**
   * Resolves to the error that ends this delivery. During a rolling deploy, new producers enqueue data that only new workers
   * understand. The job's last error records since when it has waited for one.
   *
   * @param {Job} job
   * @param {string} why
   */
  async #leaveToNewerWorker(job, why) {
    const { disque, deployWindow, report } = this.#context;
    if (!deployWindow || !isAtLeastOnce(job.id) || (await isOutdatedTick(disque, job))) return new GiveUp(why);
    const shown = await showDelivered(disque[CLUSTER], job);
    const recorded = Date.parse(NEEDS_NEWER_WORKER.exec(shown?.['last-error'] ?? '')?.[1] ?? '');
    // A worker that may not use SHOW always pauses for the longest time, and can therefore count the pauses.
    const since = recorded || Date.now() - (shown ? 0 : job.additionalDeliveries * LONGEST_PAUSE);
    const waited = Date.now() - since;
    const isPlainJob = job[STATE].taskFormat === 0 && !mayFitNewerWorker(shown);
    if (isPlainJob || waited >= deployWindow) return new GiveUp(why);
    if (!recorded)
      report(new DisqueError(`the job is left for a newer worker, for up to ${deployWindow / 1000} s: ${why}`), job);
    const reason = `NeedsNewerWorker: since ${new Date(since).toISOString().replace(/\.\d+/, '')}: ${why}`.slice(
      0,
      1000,
    );
    return new Snooze(reason, {
      delay: shown ? Math.min(LONGEST_PAUSE, Math.max(SHORTEST_PAUSE, waited / 10)) : LONGEST_PAUSE,
    });
  }
}

/**
 * Whether the job's schedule has other data by now. Such a job would only keep the new ticks from running.
 *
 * @param {Context['disque']} disque
 * @param {Job} job
 */
async function isOutdatedTick(disque, job) {
  const name = job.attributes.schedule;
  const schedule = name ? await disque.schedule(name).catch(() => null) : null;
  return schedule !== null && !schedule.body.equals(job.body);
}

/** The queue of a job's task, without a partition. @param {Job} job */
const nameOf = (job) => job[STATE].taskQueue ?? job.queue;

/** @param {Error} error */
function rethrow(error) {
  throw error;
}

/** @param {Job} job */
function parseBody(job) {
  try {
    return job.json();
  } catch {
    throw new GiveUp(`the body does not fit the task ${nameOf(job)}: it is not JSON`);
  }
}

/**
 * @param {string} name
 * @param {unknown} option
 * @returns {Function[] | undefined}
 */
function errorClasses(name, option) {
  if (option === undefined) return undefined;
  const types = /** @type {any[]} */ ([option].flat());
  if (!types.every((type) => typeof type === 'function' && type.prototype))
    throw new TypeError(`${name} must be an error class or a list of them`);
  return types;
}

/**
 * Replaces the body of a callback with its data, which hooks and `job.json()` expect there.
 *
 * @param {{ body: Buffer }} job
 */
function unwrap(job) {
  try {
    const { data, batch, isBarrier } = job.body.includes(RESERVED_KEY) ? decodeBody(String(job.body)) : {};
    if (batch) job.body = Buffer.from(stringifyExactly(data));
    return { batch: batch ?? { members: [] }, isBarrier };
  } catch {
    // The handler reports a body that is not JSON.
    return { batch: { members: [] } };
  }
}

module.exports = { TaskRunner, unwrap };
