// One job of a task, as its producer sees it: its status, its result and its error. After a redrive, a handle stands for
// the new job.

'use strict';

const { Deadline } = require('../deadline.js');
const { JobFailed, NoResult, ResultExpired, TimedOut } = require('../errors.js');
const { deadLetterId, isJobId } = require('../ids.js');
const { CLUSTER } = require('../internal.js');
const lookup = require('../job-lookup.js');
const { NO_RESULT } = require('../markers.js');
const { refuseUnknown, withCall } = require('../options.js');
const { fields, hasEnded, isOutage } = require('../replies.js');
const { sleep } = require('../timing.js');
const { readResult } = require('./result.js');
const { checkSchema } = require('./schema.js');
const { checkMembersOptions, forgotten, listMembers, progressOf } = require('./members.js');

/**
 * @typedef {import('../index.d.ts').TaskStatus} TaskStatus
 * @typedef {import('../job-lookup.js').Shown} Shown
 * @typedef {{ id: string, ended?: string, letter?: Shown | null, isReplaced?: boolean }} Latest The job that a cancellation was meant for.
 */

/** As for `Disque.wait`. */
const DEFAULT_WAIT = 30_000;
/** The time between two tries to wait for a job during an outage. */
const OUTAGE_PAUSE = 250;
/** The longest time that the server takes for CANCEL BATCH. */
const BATCH_WAIT = 11_000;

/** @type {Record<string, TaskStatus['state']>} By the reason for which a job has ended. Every other reason is a failure. */
const FINAL_STATES = {
  acknowledged: 'succeeded',
  distributed: 'succeeded',
  cancelled: 'cancelled',
  replaced: 'cancelled',
  expired: 'expired',
};

/** @param {Latest} latest */
const isCancelled = ({ ended, isReplaced }) => ended === 'cancelled' && !isReplaced;

class TaskHandle {
  #disque;
  #enqueueTimeout;
  #isKept;
  /** The task that the job must belong to, if the application has supplied its ID. */
  #task;

  /**
   * @param {import('../client.js').Disque} disque
   * @param {string} queue
   * @param {string} id
   * @param {{ timeout?: number | null, keep?: number | null, task?: string }} [options] The task's `timeout` also limits the handle's calls.
   */
  constructor(disque, queue, id, { timeout, keep, task } = {}) {
    this.#task = task;
    this.#enqueueTimeout = timeout;
    this.#isKept = keep === undefined || Number(keep) > 0;
    this.#disque = disque;
    this.id = id;
    this.queue = queue;
  }

  /** @param {{ timeout?: number, signal?: AbortSignal, schema?: import('../index.d.ts').Schema }} [options] */
  async result(options) {
    refuseUnknown(options, ['timeout', 'signal', 'schema']);
    const schema = checkSchema(options?.schema ?? undefined);
    const timeout = Number(options?.timeout ?? DEFAULT_WAIT);
    const deadline = Deadline.ofTask(this.#enqueueTimeout, options?.signal, timeout);
    return readResult(await this.#result(this.id, performance.now() + timeout, deadline), schema);
  }

  /**
   * @param {string} id
   * @param {number} until
   * @param {Deadline} deadline
   * @returns {Promise<string>} Its JSON.
   */
  async #result(id, until, deadline) {
    const [{ state, reason, result }] = await this.#wait(id, until, deadline);
    // The queues of a topic have their own copies, each with its own result.
    if (reason === 'distributed') return 'null';
    if (reason === 'acknowledged') {
      if (result === undefined) {
        const found = await lookup.show(this.#disque[CLUSTER], id, deadline).catch(() => undefined);
        const stored = String(found?.shown?.result);
        const why = stored.startsWith(NO_RESULT)
          ? `: ${stored.slice(NO_RESULT.length)}`
          : ', or was evicted at maxmemory';
        throw new NoResult(`job ${this.id} is done, but its result was not stored${why}`);
      }
      return String(result);
    }
    if (state === 'done' && reason !== 'dead') throw new JobFailed(this.id, reason);
    // A cluster needs most of a second to find that no node knows a job, and until then it calls the job open.
    if (state === 'open') {
      const { shown, hasAllAnswers } = await lookup.show(this.#disque[CLUSTER], id, deadline).catch(() => ({
        shown: null,
        hasAllAnswers: false,
      }));
      if (shown ? shown.ended !== 'dead' : !hasAllAnswers)
        throw new TimedOut(`job ${this.id} has not ended yet; it may still run, so wait longer or cancel it`);
    }
    let latest = null;
    try {
      latest = await lookup.latest(this.#disque[CLUSTER], id, deadline);
    } catch (error) {
      if (error instanceof lookup.Unanswered && !reason && performance.now() + OUTAGE_PAUSE < until)
        return sleep(OUTAGE_PAUSE, deadline.signal).then(() => this.#result(id, until, deadline));
      // An outage must not hide a failure that is already known.
      if (!(isOutage(error) && reason)) throw error;
    }
    if (latest && latest.id !== id && latest.ended !== 'dead') return this.#result(latest.id, until, deadline);
    if (reason || latest?.ended === 'dead') throw new JobFailed(this.id, 'dead', errorOf(latest?.letter));
    throw new ResultExpired(
      `no node remembers job ${this.id}; a result is stored for the task's keep time, unless it is evicted at maxmemory`,
    );
  }

  /**
   * @param {{ signal?: AbortSignal }} [options]
   * @returns {Promise<TaskStatus>}
   */
  async status(options) {
    refuseUnknown(options, ['signal']);
    const deadline = Deadline.ofTask(this.#enqueueTimeout, options?.signal);
    // An ID from a URL can be any text.
    const job =
      isJobId(this.id) &&
      (await lookup
        .latest(this.#disque[CLUSTER], this.id, deadline, { needsState: true })
        .catch((error) => (error instanceof lookup.Unanswered ? null : Promise.reject(error))));
    if (!job) return { state: 'unknown', progress: null, attempt: 0, error: null, why: null };
    lookup.refuseOtherTask(job, this.#task);
    if (!hasEnded(job))
      return {
        state: job.status,
        progress: job.progress ?? null,
        attempt: job.attempt,
        error: job['last-error'] ?? null,
        why: whyOf(job),
        ...progressOf(job),
      };
    const [state, attempt] = [FINAL_STATES[job.ended] ?? 'failed', job.letter ? job.attempt : 0];
    return { state, progress: null, attempt, error: errorOf(job.letter) ?? null, why: null, ...progressOf(job) };
  }

  /**
   * @param {import('../index.d.ts').MembersOptions} [options]
   * @returns {AsyncGenerator<import('../index.d.ts').BatchMember, void>}
   */
  async *members(options) {
    const [wanted, cluster] = [checkMembersOptions(options), this.#disque[CLUSTER]];
    const newDeadline = () => Deadline.ofTask(this.#enqueueTimeout, options?.signal);
    const job = isJobId(this.id) && (await lookup.latest(cluster, this.id, newDeadline(), { needsState: true }));
    if (!job) throw forgotten(this.id);
    lookup.refuseOtherTask(job, this.#task);
    const timeout = this.#enqueueTimeout;
    for await (const { id, state, latestId, queue } of listMembers(cluster, job.id, wanted, newDeadline))
      yield { id, state, handle: new TaskHandle(this.#disque, queue, latestId, { timeout }) };
  }

  /** @param {import('../tasks.d.ts').CancelOptions} [options] */
  async cancel(options) {
    refuseUnknown(options, ['signal', 'discard', 'batch']);
    const deadline = Deadline.ofTask(this.#enqueueTimeout, options?.signal);
    const hasCancelled = options?.batch && isJobId(this.id) && (await this.#cancelBatch(deadline));
    return (await this.#cancelOrDiscard(options?.discard, deadline)) || Boolean(hasCancelled);
  }

  /**
   * Resolves to how many jobs it has cancelled.
   *
   * @param {Deadline} deadline
   */
  #cancelBatch(deadline) {
    /** @type {import('../cluster.js').SendOptions} */
    const sending = { lane: 'lookup', patience: BATCH_WAIT, repeatable: true, deadline };
    return this.#disque[CLUSTER].send(['CANCEL', 'BATCH', this.id], sending);
  }

  /**
   * @param {boolean | undefined} discard
   * @param {Deadline} deadline
   */
  async #cancelOrDiscard(discard, deadline) {
    const latest = await this.#cancelLatest(deadline);
    if (isCancelled(latest)) return true;
    if (!(discard && isJobId(this.id))) return false;
    // The dead letter may exist although this user cannot see it.
    if (await this.#sendCancel(deadLetterId(latest.id), deadline)) return true;
    if (!latest.letter) return false;
    // Either this node has no replica of the dead letter, or a redrive has just taken it.
    const again = await this.#cancelLatest(deadline);
    return again.id === latest.id || isCancelled(again);
  }

  /**
   * Cancels the job, or the latest one that redrives have made of it.
   *
   * @param {Deadline} deadline
   * @returns {Promise<Latest>}
   */
  async #cancelLatest(deadline) {
    const [{ id }, cluster] = [this, this.#disque[CLUSTER]];
    // A job without `keep` leaves no outcome, so only a look beforehand shows that this call has ended it.
    // Other jobs get no look, since it lets later commands pass the CANCEL.
    const before = !this.#isKept && (await lookup.showIfPermitted(cluster, id, deadline));
    const wasUnfinished = before && !hasEnded(before);
    if (await this.#sendCancel(id, deadline)) return { id, ended: 'cancelled' };
    // A node without a replica passes the command on, and counts nothing. A job of a silent node is not cancelled yet.
    const job = await lookup
      .latest(cluster, id, deadline)
      .catch((error) => (error instanceof lookup.Unanswered ? null : Promise.reject(error)));
    if (!job) return { id, ended: wasUnfinished ? 'cancelled' : undefined };
    if (hasEnded(job)) return { id: job.id, ended: job.ended, letter: job.letter, isReplaced: 'replaced-by' in job };
    if (job.id !== id) await this.#sendCancel(job.id, deadline);
    return { id: job.id, ended: 'cancelled' };
  }

  /**
   * @param {string} id
   * @param {Deadline} deadline
   */
  #sendCancel(id, deadline) {
    return this.#disque[CLUSTER].send(['CANCEL', id], { repeatable: true, deadline });
  }

  /**
   * Waits for the end of the job. Rejects for an outage only if that outlasts the timeout.
   *
   * @param {string} id
   * @param {number} until
   * @param {Deadline} deadline
   */
  async #wait(id, until, deadline) {
    const { signal } = deadline;
    for (; ; await sleep(OUTAGE_PAUSE, signal)) {
      try {
        if (this.#task !== undefined) await lookup.checkTask(this.#disque[CLUSTER], id, this.#task, deadline);
        return await this.#disque.wait(
          id,
          withCall({ timeout: Math.max(0, until - performance.now()), signal }, { deadline }),
        );
      } catch (error) {
        const left = until - performance.now() - OUTAGE_PAUSE;
        if (!isOutage(error) || !(left > 0) || signal?.aborted) throw error;
      }
    }
  }
}

/**
 * @param {Shown} job
 * @returns {TaskStatus['why']}
 */
function whyOf({ 'wait-reason': reason, 'wait-on': on, 'wait-until': until, 'wait-text': text }) {
  return reason ? { reason, on, until: until === null ? null : new Date(Number(until)), text } : null;
}

/**
 * @param {Shown | null | undefined} letter
 * @returns {string | undefined}
 */
function errorOf(letter) {
  if (!letter) return undefined;
  const isTimeout = fields(letter.history?.at(-1) ?? [])?.cause === 'timeout';
  return isTimeout ? 'ProcessDied: the lease of the last attempt expired' : letter['last-error'];
}

module.exports = { TaskHandle };
