// One job in a worker, from its fetch until it is acknowledged or given back.

'use strict';

const {
  DisqueError,
  GiveUp,
  JobAborted,
  Refused,
  ReplyLost,
  ResultDiscarded,
  Snooze,
  TryAgain,
} = require('./errors.js');
const { failureText, logText } = require('./failure-text.js');
const { isOutdated, sendSuccessor, unlessCancelled } = require('./fencing.js');
const { isAtLeastOnce } = require('./ids.js');
const { CLUSTER, HAS_MEMBERS, ROUTE, STATE } = require('./internal.js');
const { MAX_RESULT_BYTES, dataJson } = require('./json.js');
const { Lease } = require('./lease.js');
const { isUnchanged, logDeadLetter, nackWithState, nackWords } = require('./nack.js');
const { warnOnce } = require('./options.js');
const { isOutage } = require('./replies.js');
const { Running, throwIfCutShort } = require('./running.js');
const { Then } = require('./then.js');
const { sleep } = require('./timing.js');
const { textOrBytes } = require('./words.js');

/**
 * @typedef {import('./client.js').Job} Job
 * @typedef {{ failed: false, result: unknown } | { failed: true, error: unknown, shared?: Shared }} Outcome
 * @typedef {{ text: string, isReported: boolean }} Shared An error that a chunk has thrown for several jobs. It is not final, since this job may not be its cause.
 * @typedef {(handler: () => unknown) => unknown} Guard Surrounds the handler, inside the hooks.
 * @typedef {{ handler: (guard?: Guard) => Promise<unknown>, timeLimit?: number, isAlone?: boolean }} Attempt
 * @typedef {'succeeded' | 'failed' | 'dead_lettered' | 'returned'} Ending `returned` is a job that was given back without a failure.
 * @typedef {object} JobState What a `Job` shares with its delivery.
 * @property {import('./connection.js').Address} node
 * @property {number} cost Only a fetch that may bring a chunk tells it.
 * @property {number} taskFormat 0 for a job without the marker of tasks.
 * @property {string} [batchFailure] Why the job, a callback, must be dead-lettered without running.
 * @property {boolean} isGrouped
 * @property {boolean} isHopeless Whether `retryOn` or `giveUpOn` rules out a retry after the task's error.
 * @property {boolean} wasAttemptRead
 * @property {string} [taskQueue] The queue of its task, if the job is in a partition.
 * @property {AbortController} [controller]
 * @property {'ack' | 'nack'} [released] Set if the handler settled the job itself, or another process will.
 * @property {Pick<Lease, 'report' | 'stop'>} [lease]
 * @typedef {object} Context
 * @property {import('./client.js').Disque} disque
 * @property {(error: unknown, job: Job) => void} report
 * @property {(error: Error, job: Job) => void} showToHooks Enters the hooks again, around a handler that throws the error.
 * @property {AbortSignal} closing Ends the attempts to acknowledge or give back.
 * @property {number} renewInterval
 * @property {import('./lease-keeper.js').LeaseKeeper} keeper
 * @property {Set<() => Promise<unknown>>} hung Without a supervisor, these give back the hung jobs when the worker stops.
 * @property {import('./processes/link.js').SupervisorLink} [supervisor]
 */

/** The wait before an acknowledgement is sent again. */
const ACK_RETRY = 250;
/** For a `Snooze` without a delay. With none, the job would spin, since no limit ends it. */
const DEFAULT_SNOOZE = 1000;
/** Refusals of a successor that show a lack of memory, disk, room or replicas, and no fault of the job. */
const SHORTAGES = ['OOM', 'MISCONF', 'FULL', 'NOREPL'];
/** How long such a successor is offered again, and the longest pause in between. */
const SHORTAGE_PATIENCE = 60_000;
const SHORTAGE_PAUSE = 5000;

/** @type {Set<string>} */
const queuesWithReportedSnooze = new Set();

/** @param {TryAgain} again */
const describeRetry = (again) =>
  again.cause && !(again instanceof Snooze) ? failureText(again, again.message) : again.message || undefined;

/** @param {any} error */
const isShortage = (error) => error instanceof Refused && SHORTAGES.includes(error.code);

/** @param {any} error */
const isAbort = (error) => error instanceof JobAborted || error?.name === 'AbortError';

/**
 * Queues a job again that no handler has started. Unlike ENQUEUE, NACK needs no permission beyond `@consume`.
 *
 * @param {import('./cluster.js').Cluster} cluster
 * @param {Job} job
 */
async function putBack(cluster, job) {
  try {
    await cluster.send(nackWords([job.id], { token: job.token, count: false }), { prefer: job[STATE].node });
  } catch (error) {
    if (!isOutdated(error)) throw error;
  }
}

class Delivery {
  #job;
  /** @type {JobState} */
  #state;
  #context;
  #lease;
  #task;
  /** @type {Running | undefined} */
  #running;
  /** @type {Ending | undefined} */
  #ending;
  /** Whether its code has not stopped at the time limit. */
  #isHung = false;
  /** @type {((hasSucceeded: boolean) => void) | undefined} */
  #freeSlot;
  /** A task that cannot run again is dead-lettered however it fails, since a caller may wait for its end. */
  #isLastAttempt;
  /** @type {'cancelled' | 'lease-lost' | undefined} Why the job is no longer this worker's to give back. */
  #loss;
  /** @type {Outcome | undefined} */
  #outcome;
  /** @type {Promise<void> | undefined} Resolves when the job is settled. */
  #delivered;
  /** @type {(() => Promise<unknown>) | undefined} Its entry in `hung`. */
  #giveBackHung;
  /** @type {AbortController | undefined} Ends the wait for room for a successor. */
  #shutdown;

  /**
   * @param {Job} job
   * @param {Context} context
   * @param {import('./tasks/runner.js').TaskRunner} [task]
   */
  constructor(job, context, task) {
    this.#task = task;
    this.#isLastAttempt = task !== undefined && !isAtLeastOnce(job.id);
    this.id = job.id;
    this.token = job.token;
    this.#job = job;
    this.#state = job[STATE];
    this.#context = context;
    this.#lease = new Lease(
      context.disque[CLUSTER],
      this,
      context.renewInterval,
      task || context.supervisor ? context.keeper : undefined,
    );
    this.#state.lease = this.#lease;
  }

  get node() {
    return this.#state.node;
  }

  set node(node) {
    this.#state.node = node;
  }

  /**
   * Runs the handler, then acknowledges the job or gives it back. Never rejects.
   *
   * @param {(hasSucceeded: boolean) => void} freeSlot Is called once, and early for a hung job, which needs no slot.
   * @param {() => Promise<Attempt>} prepare May take long, or throw as a handler does.
   */
  async run(freeSlot, prepare) {
    this.#freeSlot = freeSlot;
    try {
      const attempt = await prepare();
      if (attempt.isAlone) await this.#context.supervisor?.send({ type: 'alone', id: this.id });
      // A job that was cancelled, lost or given back in the meantime must not begin.
      this.#state.controller?.signal.throwIfAborted();
      const running = (this.#running = new Running());
      if (this.#task && attempt.timeLimit === undefined) running.warnIfLong(this.#job);
      let result;
      try {
        result = await running.run(attempt, this.#context, this, this);
      } finally {
        running.end();
      }
      throwIfCutShort(this.#job);
      this.#finish({ failed: false, result });
    } catch (error) {
      this.#finish({ failed: true, error });
    }
  }

  /** Only the first outcome counts. @param {Outcome} outcome */
  #finish(outcome) {
    if (this.#outcome) return;
    this.#running?.cancel();
    this.#delivered = this.settle(outcome);
  }

  /** @param {boolean} hasSucceeded */
  #leaveSlot(hasSucceeded) {
    const freeSlot = this.#freeSlot;
    this.#freeSlot = undefined;
    freeSlot?.(hasSucceeded);
  }

  /** Acknowledges the job or gives it back. Never rejects. @param {Outcome} outcome */
  async settle(outcome) {
    this.#outcome = outcome;
    const { supervisor, keeper } = this.#context;
    this.#lease.stop();
    keeper.drop(this);
    try {
      await (outcome.failed ? this.#giveBack(outcome.error, outcome.shared) : this.#succeed(outcome.result));
    } catch (error) {
      this.report(error);
    }
    supervisor?.release(this, this.#ending);
    if (this.#giveBackHung) this.#context.hung.delete(this.#giveBackHung);
    this.#leaveSlot(!outcome.failed);
  }

  /** The lease is kept until the code stops or the process ends, so that the next attempt cannot run beside this one. */
  onHung() {
    const { supervisor, showToHooks, hung } = this.#context;
    const error = new JobAborted('time-limit');
    showToHooks(error, this.#job);
    if (this.#outcome) return;
    this.#isHung = true;
    this.report(error);
    if (supervisor) supervisor.send({ type: 'hung', id: this.id });
    else hung.add((this.#giveBackHung = async () => (this.abandon('time-limit'), this.#delivered)));
    this.#leaveSlot(false);
  }

  /** Whether the job is over, or may be with another worker. */
  get isLost() {
    return this.#loss !== undefined;
  }

  /** Resolves when a renewal has shown whether the job `isLost`. */
  confirmLease() {
    return this.#lease.renewNow();
  }

  /**
   * Takes over a second delivery of the same job, which then need not run beside the first.
   *
   * @param {Job} job
   * @returns {boolean} False if the job was given back, so that the new delivery is a regular retry.
   */
  absorb(job) {
    if (this.#outcome?.failed || this.#state.released === 'nack') return false;
    this.token = this.#job.token = job.token;
    this.node = job[STATE].node;
    this.#loss = undefined;
    this.#lease.redelivered();
    return true;
  }

  onProgress() {
    this.#context.supervisor?.reportActivity();
  }

  /** Leaves the job and its lease to another process. */
  handOver() {
    this.#state.released = 'nack';
    this.#lease.stop();
  }

  /** Asks the handler to end. @param {import('./index.d.ts').AbortReason} reason */
  abort(reason) {
    if (reason === 'shutdown') this.#shutdown?.abort();
    if (this.#outcome) return;
    (this.#state.controller ??= new AbortController()).abort(new JobAborted(reason));
  }

  /** Stops waiting for the handler, which cannot be killed, and gives the job back. @param {'time-limit' | 'shutdown'} reason */
  abandon(reason) {
    this.abort(reason);
    this.#finish({ failed: true, error: new JobAborted(reason) });
  }

  /** @param {'cancelled' | 'lease-lost'} reason */
  lose(reason) {
    if (reason === 'lease-lost' && !this.#loss) this.report(new JobAborted(reason));
    this.#loss = reason;
    this.abort(reason);
  }

  /** @param {unknown} error */
  report(error) {
    this.#context.report(error, this.#job);
  }

  #options(token = this.token) {
    return { token, [ROUTE]: { prefer: this.node, signal: this.#context.closing } };
  }

  /** @param {unknown} returned */
  #succeed(returned) {
    return returned instanceof Then ? this.#continueWith(returned) : this.#acknowledge(this.#encode(returned));
  }

  /** @param {Then} returned */
  async #continueWith(returned) {
    // The server cancels the parts of a cancelled member when it gets the callback over them.
    if ((this.#loss === 'cancelled' && !returned[HAS_MEMBERS]) || this.#state.released === 'nack') return;
    let result = this.#encode(returned.result);
    if (result !== undefined && Buffer.byteLength(result) > MAX_RESULT_BYTES) {
      result = undefined;
      this.report(
        new ResultDiscarded(`the job is acknowledged without its result: the limit is ${MAX_RESULT_BYTES} bytes`),
      );
    }
    const successor = Object.assign(Object.create(Then.prototype), returned, { result });
    try {
      await this.#chain(successor);
    } catch (error) {
      if (this.#loss === 'cancelled' && isOutdated(error)) return;
      // A TypeError comes from the schema of the successor's task.
      if (!(error instanceof Refused || error instanceof TypeError) || isOutdated(error)) throw error;
      // Acknowledging alone would break the chain.
      this.#outcome = { failed: true, error };
      await this.#giveBack(
        isShortage(error)
          ? new Snooze(`the successor was refused: ${error.message}`, { delay: SHORTAGE_PAUSE })
          : error,
      );
    }
  }

  /** Keeps the lease and tries again through a shortage, since the handler would otherwise run again. @param {Then} successor */
  async #chain(successor) {
    const { disque } = this.#context;
    const { signal } = (this.#shutdown = new AbortController());
    const until = performance.now() + SHORTAGE_PATIENCE;
    /** @param {number} token @returns {Promise<any>} */
    const send = (token) => disque.chain(this.id, successor, this.#options(token));
    for (let pause = ACK_RETRY; ; pause = Math.min(2 * pause, SHORTAGE_PAUSE)) {
      try {
        return await this.#persist(() => sendSuccessor(send, this.token, this.#state.isGrouped), 'succeeded');
      } catch (error) {
        if (!isShortage(error) || performance.now() >= until || signal.aborted) throw error;
        if (pause === ACK_RETRY) this.report(error);
      }
      const lease = await disque.working(this.id, this.#options()).catch(() => 0);
      await sleep(Math.min(pause, lease / 3 || pause), signal);
    }
  }

  /** @param {unknown} returned */
  #encode(returned) {
    const raw = textOrBytes(returned);
    // What `job.ack()` resolves to is no result.
    if (raw !== undefined || returned === undefined || returned === null || this.#state.released) return raw;
    try {
      const json = dataJson(returned);
      if (Buffer.byteLength(json) > MAX_RESULT_BYTES) throw new RangeError(`the limit is ${MAX_RESULT_BYTES} bytes`);
      return json;
    } catch (error) {
      // Many handlers return an object by accident, for every job, so this is no 'error' event.
      const queue = this.#job[STATE].taskQueue ?? this.#job.queue;
      warnOnce(
        'DISQUE_RESULT_DISCARDED',
        `results of ${queue} are discarded: ${/** @type {Error} */ (error)?.message}`,
        `result ${queue}`,
      );
      return undefined;
    }
  }

  /** @param {string | Buffer | undefined} result */
  async #acknowledge(result) {
    const { released } = this.#state;
    if (this.#loss === 'cancelled' || released === 'nack' || (released === 'ack' && result === undefined)) return;
    if (result === undefined) return await this.#complete(undefined);
    const bytes = Buffer.byteLength(result);
    let why = `it has ${bytes} bytes, and the limit is ${MAX_RESULT_BYTES}`;
    try {
      if (bytes <= MAX_RESULT_BYTES) return await this.#complete(result);
    } catch (error) {
      if (!(error instanceof Refused) || error.code === 'STALE') throw error;
      why = error.message;
    }
    await this.#complete(undefined);
    this.report(new ResultDiscarded(`the job was acknowledged without its result: ${why}`));
  }

  /** @param {string | Buffer | undefined} result */
  #complete(result) {
    const send = () => this.#context.disque.complete(this.id, result, this.#options());
    return this.#persist(() => unlessCancelled(send(), this.#state.isGrouped), 'succeeded');
  }

  /**
   * Keeps trying through an outage, because the job would otherwise run again, or wait for its lease to end.
   *
   * @template T
   * @param {() => Promise<T>} send
   * @param {Ending} [ending] What a reply means.
   */
  async #persist(send, ending) {
    for (let attempt = 1; ; attempt++) {
      try {
        const reply = await send();
        this.#ending = ending;
        return reply;
      } catch (error) {
        if (!isOutage(error) || this.#context.closing.aborted) throw error;
        if (attempt === 1) this.report(error);
        await sleep(ACK_RETRY, this.#context.closing);
      }
    }
  }

  /** A delay that is computed from a deadline can be slightly negative. @param {TryAgain} again */
  #delayOf({ delay }) {
    if (delay === undefined || delay === null) return undefined;
    if (Number.isFinite(Number(delay))) return Math.max(0, delay);
    this.report(
      new TypeError(`the job is retried after the default delay, since ${delay} is no delay in milliseconds`),
    );
    return undefined;
  }

  /**
   * @param {unknown} thrown
   * @param {Shared} [shared]
   */
  async #giveBack(thrown, shared) {
    const signal = this.#state.controller?.signal;
    const wasAborted = signal?.aborted && isAbort(thrown);
    const error = wasAborted && !(thrown instanceof JobAborted) ? signal.reason : thrown;
    const isReported = this.#isHung || shared?.isReported;
    if (!(error instanceof TryAgain) && (!wasAborted || error.reason === 'time-limit') && !isReported)
      this.report(error);
    // It is no 'error' event, since the task has asked for the retry.
    if (error instanceof TryAgain && error.cause && !(error instanceof Snooze) && !isReported)
      console.error(`disque-client: job ${this.id} of ${this.#job.queue} has failed:`, logText(error));
    const isHopeless = this.#state.isHopeless && !(error instanceof TryAgain || error instanceof JobAborted);
    const dead = (!shared && (error instanceof GiveUp || isHopeless)) || this.#isLastAttempt;
    // After a lost lease, NACK would queue a job that another worker is running.
    if (this.#state.released || this.#loss === 'cancelled' || (this.#loss && !dead)) return;
    /** @type {import('./index.d.ts').NackOptions} */
    const failure =
      error instanceof TryAgain && !dead
        ? { delay: this.#delayOf(error), reason: describeRetry(error) }
        : { reason: this.#state.batchFailure ?? (shared && error === thrown ? shared.text : failureText(error)), dead };
    if (error instanceof Snooze && !dead) {
      Object.assign(failure, { count: false, delay: failure.delay ?? DEFAULT_SNOOZE });
      if (!error.message.startsWith('NeedsNewerWorker')) this.#reportEndlessSnooze();
    }
    // A shutdown is no failure of the job.
    if (error instanceof JobAborted && error.reason === 'shutdown' && !dead) failure.count = false;
    const state = await this.#nack(failure);
    if (isUnchanged(state)) return;
    if (state !== 'dead') return void (this.#ending = failure.count === false ? 'returned' : 'failed');
    this.#ending = 'dead_lettered';
    logDeadLetter(this.#job, failure.reason);
    await this.#task?.afterDeadLetter(this.#job, error);
  }

  /** Code that snoozes until `attempt` grows never ends. Other code may only log the number, so the job goes on. */
  #reportEndlessSnooze() {
    const [job, queue] = [this.#job, this.#state.taskQueue ?? this.#job.queue];
    if (!this.#state.wasAttemptRead || job.additionalDeliveries === 0 || queuesWithReportedSnooze.has(queue)) return;
    queuesWithReportedSnooze.add(queue);
    const remedy = 'If its code waits for job.attempt to grow, test job.additionalDeliveries instead';
    this.report(
      new DisqueError(`the job is snoozed again at attempt ${job.attempt}, as snoozes do not count. ${remedy}`),
    );
  }

  /** Resolves to the job's state. It is `dead` if this delivery has caused that. @param {import('./index.d.ts').NackOptions} failure */
  async #nack(failure) {
    let hasLostReply = false;
    const send = () => {
      const { token, [ROUTE]: route } = this.#options();
      return nackWithState(this.#context.disque[CLUSTER], this.id, { ...failure, token }, route).catch((error) => {
        hasLostReply ||= error instanceof ReplyLost;
        throw error;
      });
    };
    const state = await this.#persist(send);
    return state === 'already-dead' && hasLostReply ? 'dead' : state;
  }
}

module.exports = { Delivery, putBack };
