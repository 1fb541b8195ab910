// Tests without a server: records the jobs of tasks, and runs them in the test's process through the real JSON.

'use strict';

const { randomBytes } = require('node:crypto');

const { Job } = require('../client.js');
const { JobFailed, NoResult, Refused, ResultExpired, Snooze, TimedOut } = require('../errors.js');
const { failureText } = require('../failure-text.js');
const { CAPTURE, DECLARATION, PREPARE, RUN_HERE, STATE } = require('../internal.js');
const { TASK_FORMAT } = require('../markers.js');
const { given, refuseUnknown } = require('../options.js');
const { Then } = require('../then.js');
const { requireSuccess } = require('./batch.js');
const { withoutTypes } = require('../value-types.js');
const { decodeBody } = require('./body.js');
const { readResult } = require('./result.js');
const { ChunkCall, fitting } = require('./chunks.js');
const { taskOf } = require('./partitions.js');
const { unwrap } = require('./runner.js');
const { Task } = require('./task.js');

const NOT_REPLACED = 'ERR The job with this key has started, and no other can follow it; nothing was replaced';

/**
 * @typedef {import('../index.d.ts').TaskStatus} TaskStatus
 * @typedef {import('./options.js').Options} Options
 * @typedef {object} Entry
 * @property {import('../testing.d.ts').CapturedJob} job
 * @property {string} body
 * @property {string[]} memberIds The jobs that it waits for.
 * @property {TaskStatus} status
 * @property {unknown} [result]
 * @property {number} reservedUntil The end of its `window`.
 * @property {boolean} [isReplaced]
 * @property {string} [successor]
 */

/** @type {Record<string, string>} The reasons that the server would give. */
const REASONS = { succeeded: 'acknowledged', failed: 'dead', cancelled: 'cancelled' };

/** The server's window for the keys of a batch. */
const BATCH_WINDOW = 3 * 3_600_000;

/** @param {Entry | undefined} entry */
const isUnfinished = (entry) => entry?.status.state === 'waiting' || entry?.status.state === 'running';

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
      handle: (queue, id) =>
        new CapturedHandle(
          queue,
          id,
          () => this.#entries.get(id),
          () => this.#members(id),
        ),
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
    if (keys) {
      const ids = [];
      for (const [at, key] of keys.entries())
        ids.push(...(await this.#add(queue, [bodies[at]], { window: BATCH_WINDOW, ...optionsOf(at), key })));
      return ids;
    }
    const { key, duplicate } = this.#takeKey(queue, options);
    if (duplicate && options.replace) throw new Refused(NOT_REPLACED);
    if (duplicate) return [duplicate.job.id];
    const reservedUntil = options.window ? Date.now() + Number(options.window) : 0;
    const entries = bodies.map((body, at) => {
      const id = `D-00000000-${randomBytes(12).toString('hex')}-ffff`;
      const { data, batch } = decodeBody(body);
      const memberIds = batch?.members.map(([, member]) => member) ?? options.after ?? [];
      const job = { id, queue, data: withoutTypes(data), options: Object.fromEntries(Object.entries(optionsOf(at))) };
      /** @type {Entry} */
      const entry = {
        job,
        body,
        memberIds,
        reservedUntil,
        status: { state: 'waiting', progress: null, attempt: 0, error: null },
      };
      this.#entries.set(id, entry);
      this.#open.add(entry);
      if (key !== undefined) this.#keyHolders.set(key, entry);
      return entry;
    });
    if (predecessor) predecessor.successor = entries[0].job.id;
    if (this.#isEager) await this.#runEagerly(entries);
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
    const { job, status } = /** @type {Entry} */ (this.#entries.get(id));
    if (command === 'ENQUEUE') return job.options.prepared != null && status.state !== 'cancelled';
    if (status.state !== 'waiting') return false;
    status.state = 'cancelled';
    return true;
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
  #claim(key, { replace, window, prepared, after }) {
    const duplicate = this.#keyHolders.get(key);
    if (!duplicate || !(isUnfinished(duplicate) || Date.now() < duplicate.reservedUntil)) return { key };
    if (replace && duplicate.status.state === 'waiting') {
      duplicate.status.state = 'cancelled';
      duplicate.isReplaced = true;
      return { key };
    }
    // The server adds it behind the key's job, which has started.
    const isPlain = !(window || prepared || after);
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
    for (const entry of entries) if (this.#isDue(entry)) await this.#run(entry);
    for (const entry of this.#unfinished())
      if ((entry.memberIds.length > 0 || followsItsKey(entry.job)) && this.#isDue(entry)) await this.#run(entry);
  }

  /**
   * Returns a job's last successor, or the job itself.
   *
   * @param {string} id
   * @returns {Entry | undefined}
   */
  #last(id) {
    let entry = this.#entries.get(id);
    while (entry?.successor) entry = this.#entries.get(entry.successor);
    return entry;
  }

  /** Returns the jobs that stand for the members of a callback, unless it has succeeded or was cancelled. @param {string} id */
  #members(id) {
    const entry = this.#entries.get(id);
    const memberIds = isUnfinished(entry) || entry?.status.error ? entry?.memberIds : [];
    return [...new Set(memberIds)].map((member) => this.#last(member));
  }

  /** @param {Entry} entry */
  #isDue({ job, status, memberIds }) {
    if (status.state !== 'waiting' || memberIds.some((id) => isUnfinished(this.#last(id)))) return false;
    const runsWithKey = (/** @type {Entry} */ other) =>
      other.status.state === 'running' && other.job.queue === job.queue && other.job.options.key === job.options.key;
    return !(followsItsKey(job) && this.#unfinished().some(runsWithKey));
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
    const errors = [];
    for (const { entry, ending } of started) {
      if (ending?.failed) Object.assign(entry.status, { state: 'failed', error: failureText(ending.error) });
      else {
        Object.assign(entry.status, { state: 'succeeded', attempt: 0 });
        entry.result = ending?.result instanceof Then ? ending.result.result : ending?.result;
      }
    }
    for (const { entry, job, ending } of started) {
      if (!ending?.failed) await this.#addSuccessor(entry, ending?.result);
      else {
        errors.push(ending.error);
        if (!(ending.error instanceof Snooze)) await task.afterDeadLetter(job, ending.error);
      }
    }
    if (errors.length > 0) throw errors[0];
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
   * @returns {{ entry: Entry, job: Job, ending?: import('./chunks.js').Ending }} It has an ending if it is not to run.
   */
  #begin(entry) {
    const { id, queue, options } = entry.job;
    const job = new Job(
      undefined,
      [queue, id, Buffer.from(entry.body), 'attributes', Object.entries(options.attributes ?? {}).flat()],
      undefined,
    );
    const { batch } = unwrap(job);
    Object.assign(job, { batch: batch.members.map((member) => CAPTURE.current?.handle(...member)) });
    const report = (/** @type {string} */ text) => (entry.status.progress = text);
    Object.assign(job[STATE], { taskFormat: TASK_FORMAT, lease: { report, stop: () => {} } });
    Object.assign(entry.status, { state: 'running', attempt: 1 });
    try {
      requireSuccess(
        batch,
        new Map(entry.memberIds.map((member) => [member, REASONS[this.#last(member)?.status.state ?? '']])),
      );
      return { entry, job };
    } catch (error) {
      return { entry, job, ending: { failed: true, error } };
    }
  }

  /**
   * @param {Entry} predecessor
   * @param {unknown} returned
   */
  async #addSuccessor(predecessor, returned) {
    if (!(returned instanceof Then)) return;
    const successor = await /** @type {any} */ (returned)[PREPARE]?.();
    await this.#add(
      returned.queue,
      successor?.bodies ?? [String(returned.body)],
      successor?.options ?? returned.options,
      predecessor,
    );
  }
}

/** Has the methods of `TaskHandle`, but never waits. */
class CapturedHandle {
  #find;
  #members;

  /**
   * @param {string} queue
   * @param {string} id
   * @param {() => Entry | undefined} find
   * @param {() => (Entry | undefined)[]} members
   */
  constructor(queue, id, find, members) {
    this.#members = members;
    this.id = id;
    this.queue = queue;
    this.#find = find;
  }

  /** @param {{ schema?: import('../index.d.ts').Schema }} [options] */
  async result(options) {
    const { state, error } = await this.status();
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
    const members = this.#members();
    const [total, open, unknown] = [members, members.filter(isUnfinished), members.filter((entry) => !entry)].map(
      ({ length }) => length,
    );
    const succeeded = members.filter((entry) => entry?.status.state === 'succeeded').length;
    const batch = { total, open, succeeded, failed: total - open - succeeded - unknown, unknown, isPartial: false };
    return {
      state: 'unknown',
      progress: null,
      attempt: 0,
      error: null,
      ...this.#find()?.status,
      ...(total ? { batch } : {}),
    };
  }

  /** @param {{ discard?: boolean, batch?: boolean }} [options] */
  async cancel(options) {
    for (const member of options?.batch ? this.#members() : [])
      if (member?.status.state === 'waiting') member.status.state = 'cancelled';
    const status = this.#find()?.status;
    // The error stands for the dead letter.
    if (options?.discard && status?.error) {
      status.error = null;
      return true;
    }
    if (status?.state === 'waiting') status.state = 'cancelled';
    return status?.state === 'cancelled' && !this.#find()?.isReplaced;
  }
}

module.exports = { Capture };
