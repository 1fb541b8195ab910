// Tests without a server: records the jobs of tasks, and runs them in the test's process through the real JSON.

'use strict';

const { randomBytes } = require('node:crypto');

const { MAX_MEMBERS, afterOf, refuseFailedBatch } = require('../after.js');
const { Job } = require('../client.js');
const { JobAborted, JobFailed, NoResult, Refused, ResultExpired, Snooze, TimedOut } = require('../errors.js');
const { failureText } = require('../failure-text.js');
const { CAPTURE, DECLARATION, PREPARE, RUN_HERE, STATE } = require('../internal.js');
const { TASK_FORMAT } = require('../markers.js');
const { given, refuseUnknown } = require('../options.js');
const { Then } = require('../then.js');
const { withoutTypes } = require('../value-types.js');
const { decodeBody } = require('./body.js');
const { CapturedBatch, isUnfinished } = require('./captured-batch.js');
const { ChunkCall, fitting } = require('./chunks.js');
const { checkMembersOptions, forgotten } = require('./members.js');
const { taskOf } = require('./partitions.js');
const { readResult } = require('./result.js');
const { unwrap } = require('./runner.js');
const { Task } = require('./task.js');

const NOT_REPLACED = 'ERR The job with this key has started, and no other can follow it; nothing was replaced';
const OTHER_MEMBERS =
  'ERR The job with this key does not wait for all of these members; use another key, and cancel that job if it is not wanted';
const TOO_MANY = 'ERR The bodies of one ADDJOBS times its AFTER count may be at most 100000; send fewer bodies at once';
const CYCLE = 'ERR The successor would wait for a job that waits for it; add it with ADDJOB instead of THEN';

/**
 * @typedef {import('../index.d.ts').TaskStatus} TaskStatus
 * @typedef {import('./options.js').Options} Options
 * @typedef {object} Entry
 * @property {import('../testing.d.ts').CapturedJob} job
 * @property {string} body
 * @property {import('../after.js').After} after
 * @property {CapturedBatch} [batch] Only a job with members has one.
 * @property {AbortController} [controller] That of its signal, once it has begun.
 * @property {TaskStatus} status
 * @property {unknown} [result]
 * @property {number} reservedUntil The end of its `window`.
 * @property {boolean} [isReplaced]
 * @property {boolean} [isBatchCancelled] It was cancelled as a part of a batch.
 * @property {Entry} [successor]
 * @typedef {{ entry: Entry, job: Job, ending?: import('./chunks.js').Ending }} Started
 */

/** The server's window for the keys of a batch. */
const BATCH_WINDOW = 3 * 3_600_000;

/** Returns whether the job was unfinished. @param {Entry} entry */
function cancel(entry) {
  if (!isUnfinished(entry)) return false;
  Object.assign(entry.status, { state: 'cancelled', attempt: 0 });
  entry.controller?.abort(new JobAborted('cancelled'));
  return true;
}

/** Returns whether any descendant was unfinished. @param {CapturedBatch | undefined} batch */
function cancelBatch(batch) {
  const cancelled = [...(batch?.jobs() ?? [])].filter(cancel);
  for (const entry of cancelled) entry.isBatchCancelled = true;
  return cancelled.length > 0;
}

/** Whether the job waits while another one with its key runs. @param {Entry['job']} job */
const followsItsKey = ({ options }) => options.rerun || options.replace;

/** @param {string} queue */
function refusePlainJob(queue) {
  const advice = 'use a task, mock this call, or test with startServer instead';
  throw new Error(`capture records only tasks, so it refuses a plain job for ${queue}: ${advice}`);
}

class Capture {
  #workers;
  #isEager;
  /** @type {Map<string, Entry>} By ID, oldest first. */
  #entries = new Map();
  /** @type {Set<Entry>} Those that may be unfinished. */
  #open = new Set();
  /** @type {Set<Entry>} Those that an eager capture could not run when they were added. */
  #held = new Set();
  /** @type {Map<string, Entry>} The newest job for each key that `#takeKey` returns. */
  #keyHolders = new Map();

  /** @param {import('../testing.d.ts').CaptureOptions} [options] */
  constructor(options) {
    refuseUnknown(options, ['worker', 'eager']);
    const { worker = [], eager = false } = given(options);
    this.#workers = /** @type {import('../worker.js').Worker[]} */ (/** @type {unknown} */ ([worker].flat()));
    this.#isEager = eager;
    if (CAPTURE.current) throw new TypeError('tasks are already captured; call restore() at the end of each test');
    CAPTURE.current = {
      add: (queue, bodies, adding) => this.#add(queue, bodies, adding),
      handle: (queue, id) => new CapturedHandle(queue, id, this.#entries),
      has: (id) => this.#entries.has(id),
      apply: (command, id) => this.#apply(command, id),
      refusePlainJob,
      owner: this,
    };
  }

  get enqueued() {
    return [...this.#entries.values()].filter(({ isReplaced }) => !isReplaced).map(({ job }) => job);
  }

  /** @param {{ queue: string } | string} task */
  dataOf(task) {
    const name = typeof task === 'string' ? task : task.queue;
    const partitioned = task instanceof Task && task[DECLARATION].isPartitioned ? [name] : [];
    return this.enqueued.filter(({ queue }) => taskOf(queue, partitioned) === name).map(({ data }) => data);
  }

  async run() {
    // Iteration also reaches the jobs that these jobs enqueue. A callback can be older than a member's successor.
    const isDue = (/** @type {Entry} */ entry) => this.#isDue(entry);
    while (this.#unfinished().some(isDue))
      for (const entry of this.#unfinished()) if (isDue(entry)) await this.#run(entry);
  }

  restore() {
    if (CAPTURE.current?.owner === this) CAPTURE.current = undefined;
  }

  [Symbol.dispose ?? Symbol.for('dispose')]() {
    this.restore();
  }

  /**
   * @param {string} queue
   * @param {string[]} bodies
   * @param {Options & { keys?: string[], costs?: number[] }} all
   * @param {Entry} [predecessor]
   * @returns {Promise<string[]>}
   */
  async #add(queue, bodies, { keys, costs, ...options }, predecessor) {
    const optionsOf = (/** @type {number} */ at) => (costs ? { ...options, cost: costs[at] } : options);
    const after = afterOf(options);
    if (bodies.length * after.ids.length > MAX_MEMBERS) throw new Refused(TOO_MANY);
    if (keys) {
      const ids = [];
      for (const [at, key] of keys.entries())
        ids.push(...(await this.#add(queue, [bodies[at]], { window: BATCH_WINDOW, ...optionsOf(at), key })));
      return ids;
    }
    const { key, duplicate } = this.#takeKey(queue, options);
    if (duplicate && options.replace) throw new Refused(NOT_REPLACED);
    if (duplicate && !new Set(after.ids).isSubsetOf(new Set(duplicate.after.ids))) throw new Refused(OTHER_MEMBERS);
    if (duplicate) return [duplicate.job.id];
    const reservedUntil = options.window ? Date.now() + Number(options.window) : 0;
    const entries = bodies.map((body, at) => {
      const id = `D-00000000-${randomBytes(12).toString('hex')}-ffff`;
      const { data, batch } = decodeBody(body);
      const job = { id, queue, data: withoutTypes(data), options: Object.fromEntries(Object.entries(optionsOf(at))) };
      /** @type {Entry} */
      const entry = {
        job,
        body,
        after: batch?.hasSuffix ? { ...after, onlyIfSucceeded: true } : after,
        batch: after.ids.length > 0 ? new CapturedBatch(this.#entries, after.ids) : undefined,
        reservedUntil,
        status: { state: 'waiting', progress: null, attempt: 0, error: null, why: null },
      };
      this.#entries.set(id, entry);
      this.#open.add(entry);
      if (key !== undefined) this.#keyHolders.set(key, entry);
      return entry;
    });
    if (predecessor) predecessor.successor = entries[0];
    else if (this.#isEager) await this.#runEagerly(entries);
    return entries.map(({ job }) => job.id);
  }

  /**
   * Returns whether the command counts the job. A prepared task counts as committed from the start, since a test may
   * replace the commit with a mock.
   *
   * @param {'ENQUEUE' | 'CANCEL'} command
   * @param {string} id
   */
  #apply(command, id) {
    const entry = /** @type {Entry} */ (this.#entries.get(id));
    return command === 'CANCEL'
      ? cancel(entry)
      : entry.job.options.prepared != null && entry.status.state !== 'cancelled';
  }

  /**
   * Returns the key for a new job, or else the job that keeps it from being added.
   *
   * @param {string} queue
   * @param {Options} options
   * @returns {{ key?: string, duplicate?: Entry }}
   */
  #takeKey(queue, options) {
    if (options.key == null) return {};
    const keyOf = (/** @type {number} */ run) => JSON.stringify([String(queue), String(options.key), run]);
    const first = this.#claim(keyOf(1), options);
    if (!options.rerun || !(first.duplicate || options.replace)) return first;
    // As in the server, a second run waits under a key of its own, where the newest job replaces it.
    const second = this.#claim(keyOf(2), { ...options, replace: true });
    return first.duplicate ? second : first;
  }

  /**
   * @param {string} key
   * @param {Options} options
   * @returns {{ key?: string, duplicate?: Entry }}
   */
  #claim(key, options) {
    const { replace, window, prepared } = options;
    const duplicate = this.#keyHolders.get(key);
    if (!duplicate || !(isUnfinished(duplicate) || Date.now() < duplicate.reservedUntil)) return { key };
    if (replace && duplicate.status.state === 'waiting') {
      duplicate.status.state = 'cancelled';
      duplicate.isReplaced = true;
      return { key };
    }
    // The server adds it behind the key's job, which has started.
    const isPlain = !(window || prepared || afterOf(options).ids.length > 0);
    const canFollow = isPlain && duplicate.status.state === 'running' && duplicate.job.options.retry !== 0;
    return replace && canFollow ? { key } : { duplicate };
  }

  /** Yields the unfinished jobs, oldest first, also those that are added meanwhile. */
  *#unfinished() {
    for (const entry of this.#open) {
      if (isUnfinished(entry)) yield entry;
      else this.#open.delete(entry);
    }
  }

  /** A job that waits for a running one is left for the end of that. @param {Entry[]} entries */
  async #runEagerly(entries) {
    for (const entry of entries) {
      if (this.#isDue(entry)) await this.#run(entry);
      else this.#held.add(entry);
    }
    for (let entry; (entry = this.#held.values().find((each) => this.#isDue(each)));) await this.#run(entry);
  }

  /** @param {Entry} entry */
  #isDue(entry) {
    const { job, status, batch } = entry;
    if (status.state !== 'waiting' || batch?.isOpen || this.#isBehindCallback(entry)) return false;
    const runsWithKey = (/** @type {Entry} */ other) =>
      other.status.state === 'running' && other.job.queue === job.queue && other.job.options.key === job.options.key;
    return !(followsItsKey(job) && this.#unfinished().some(runsWithKey));
  }

  /** A callback keeps its place in its group while it waits. @param {Entry} entry */
  #isBehindCallback(entry) {
    const { queue, options } = entry.job;
    const isCallbackOfGroup = (/** @type {Entry} */ { job, status, batch }) =>
      batch && status.state === 'waiting' && job.queue === queue && job.options.group === options.group;
    return (
      options.group != null && this.#unfinished().find((each) => each === entry || isCallbackOfGroup(each)) !== entry
    );
  }

  /** Runs a job, or the chunk that begins with it. Rejects with the first error. @param {Entry} first */
  async #run(first) {
    const { queue } = first.job;
    const task = this.#workers.map((worker) => worker[RUN_HERE](queue)).find(Boolean);
    if (!task) throw new TypeError(`the task ${queue} cannot be run: pass its worker, as in capture({ worker })`);
    const started = (task.chunking ? this.#chunkOf(first, task.chunking) : [first]).map((entry) => this.#begin(entry));
    const ready = started.filter(({ ending }) => !ending);
    if (ready.length > 0) {
      const call = new ChunkCall(ready.map(({ job }) => job));
      const running = task.chunking
        ? task.runChunk(call)
        : task.run(ready[0].job).then((result) => [{ failed: false, result }]);
      const endings = await running.then(
        (result) => call.endings({ failed: false, result }),
        (error) => call.endings({ failed: true, error }),
      );
      ready.forEach((each, at) => (each.ending = endings[at]));
    }
    for (const each of started) await this.#end(each);
    const failures = started.flatMap(({ entry, job, ending }) =>
      ending?.failed && entry.status.state === 'failed' ? [{ job, error: ending.error }] : [],
    );
    for (const { job, error } of failures) if (!(error instanceof Snooze)) await task.afterDeadLetter(job, error);
    // All successors of a chunk are added before any job runs, since a callback waits for each.
    const successors = started.flatMap(({ entry }) => entry.successor ?? []);
    if (this.#isEager && successors.length > 0) await this.#runEagerly(successors);
    if (failures.length > 0) throw failures[0].error;
  }

  /**
   * The waiting jobs of its queue, with one job of each group. `rerun` makes a group of its key.
   *
   * @param {Entry} first
   * @param {import('./chunks.js').Chunking} chunking
   */
  #chunkOf(first, chunking) {
    const groupOf = (/** @type {Entry} */ { job }) => (job.options.rerun ? job.options.key : job.options.group) ?? job;
    const byGroup = new Map([[groupOf(first), first]]);
    for (const entry of this.#unfinished()) {
      if (byGroup.size === chunking.size) break;
      if (entry.job.queue === first.job.queue && !byGroup.has(groupOf(entry)) && this.#isDue(entry))
        byGroup.set(groupOf(entry), entry);
    }
    const entries = [...byGroup.values()];
    const costs = entries.map(({ job }) => job.options.cost ?? 1);
    return entries.slice(0, fitting(costs, chunking));
  }

  /**
   * @param {Entry} entry
   * @returns {Started} It has an ending if it is not to run.
   */
  #begin(entry) {
    const { id, queue, options } = entry.job;
    this.#held.delete(entry);
    const job = new Job(
      undefined,
      [queue, id, Buffer.from(entry.body), 'attributes', Object.entries(options.attributes ?? {}).flat()],
      undefined,
    );
    const { batch } = unwrap(job);
    Object.assign(job, { batch: batch.members.map((member) => CAPTURE.current?.handle(...member)) });
    const report = (/** @type {string} */ text) => (entry.status.progress = text);
    const batchFailure = entry.after.onlyIfSucceeded ? entry.batch?.failure : undefined;
    const controller = (entry.controller = new AbortController());
    Object.assign(job[STATE], { taskFormat: TASK_FORMAT, batchFailure, controller, lease: { report, stop: () => {} } });
    Object.assign(entry.status, { state: 'running', attempt: 1 });
    try {
      refuseFailedBatch(job);
      return { entry, job };
    } catch (error) {
      return { entry, job, ending: { failed: true, error } };
    }
  }

  /** Records how a job has ended, and adds its successor. If that is refused, the job fails. @param {Started} started */
  async #end(started) {
    const { entry, job, ending } = started;
    try {
      if (ending?.failed) throw ending.error;
      await this.#succeed(entry, ending?.result);
    } catch (error) {
      started.ending = { failed: true, error };
      if (entry.status.state !== 'cancelled')
        Object.assign(entry.status, {
          state: 'failed',
          attempt: 1,
          error: job[STATE].batchFailure ?? failureText(error),
        });
    }
  }

  /**
   * @param {Entry} entry
   * @param {any} returned
   */
  async #succeed(entry, returned) {
    const then = returned instanceof Then ? returned : undefined;
    const plain = then && { bodies: [String(then.body)], options: then.options };
    const successor = then && ((await returned[PREPARE]?.()) ?? plain);
    const batch = new CapturedBatch(this.#entries, successor ? afterOf(successor.options).ids : []);
    if (entry.isBatchCancelled) cancelBatch(batch);
    if (entry.status.state === 'cancelled') return;
    const waitsForEntry = (/** @type {Entry} */ job) =>
      isUnfinished(job) && job.batch?.jobs().some((each) => each === entry);
    if (batch.jobs().some(waitsForEntry)) throw new Refused(CYCLE);
    Object.assign(entry.status, { state: 'succeeded', attempt: 0 });
    entry.result = then ? then.result : returned;
    if (then) await this.#add(then.queue, successor.bodies, successor.options, entry);
  }
}

/** Has the methods of `TaskHandle`, but never waits. */
class CapturedHandle {
  #entries;

  /**
   * @param {string} queue
   * @param {string} id
   * @param {Map<string, Entry>} entries
   */
  constructor(queue, id, entries) {
    this.id = id;
    this.queue = queue;
    this.#entries = entries;
  }

  #find() {
    return this.#entries.get(this.id);
  }

  /** @param {{ schema?: import('../index.d.ts').Schema }} [options] */
  async result(options) {
    const { state = 'unknown', error } = this.#find()?.status ?? {};
    if (state === 'unknown') throw new ResultExpired(`job ${this.id} was not captured`);
    if (state === 'failed' || state === 'cancelled')
      throw new JobFailed(this.id, state === 'failed' ? 'dead' : state, error ?? undefined);
    if (state !== 'succeeded')
      throw new TimedOut(
        `job ${this.id} has not run; await the capture's run() first, or use capture({ eager: true })`,
      );
    const result = this.#find()?.result;
    if (result === undefined) throw new NoResult(`job ${this.id} is done, but has no result`);
    return readResult(String(result), options?.schema);
  }

  /** @returns {Promise<TaskStatus>} */
  async status() {
    const entry = this.#find();
    if (!entry) return { state: 'unknown', progress: null, attempt: 0, error: null, why: null };
    return { ...entry.status, ...(entry.batch && { batch: entry.batch.progress }) };
  }

  /** @param {import('../index.d.ts').MembersOptions} [options] */
  async *members(options) {
    const [wanted, entry] = [checkMembersOptions(options), this.#find()];
    if (!entry) throw forgotten(this.id);
    for (const { id, state, latestId, queue } of entry.batch?.members ?? [])
      if (state === (wanted ?? state)) yield { id, state, handle: new CapturedHandle(queue, latestId, this.#entries) };
  }

  /** @param {{ discard?: boolean, batch?: boolean }} [options] */
  async cancel(options) {
    const entry = this.#find();
    if (!entry) return false;
    const hasCancelled = Boolean(options?.batch) && cancelBatch(entry.batch);
    // The error stands for the dead letter.
    if (options?.discard && entry.status.error) {
      entry.status.error = null;
      return true;
    }
    cancel(entry);
    return hasCancelled || (entry.status.state === 'cancelled' && !entry.isReplaced);
  }
}

module.exports = { Capture };
