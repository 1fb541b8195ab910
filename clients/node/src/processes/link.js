// A worker's side of the connection to its supervisor.
//
// The worker reports each job before the job can run, so the supervisor knows what to give back if the process dies.

'use strict';

const { deliveryNumber } = require('../attempts.js');
const { Job } = require('../client.js');
const { JobAborted, ProcessDied, Snooze } = require('../errors.js');
const { CLUSTER, STATE } = require('../internal.js');
const { knownNodes } = require('../portable.js');
const { PROCESS_DIED, RUN_ALONE } = require('../tasks/suspects.js');
const { atMost } = require('../timing.js');
const { sendReport } = require('./protocol.js');

/** While all isolators are busy, the pause of a suspect grows by the first time with each delivery, up to the second. */
const ISOLATION_PAUSES = [200, 5000];
/** The end of a job waits this long for a report that it can be sent with. */
const RELEASE_DELAY = 20;
/** The shortest time between two reports of activity. */
const ACTIVITY_INTERVAL = 1000;

/**
 * @typedef {{ id: string, queue: string, token: number, isTask: boolean, isChunked?: boolean, isUnlimited?: boolean, taskQueue?: string }} HeldJob
 *   A job of a partition has `taskQueue`. One that `isUnlimited` begins at once, without a time limit.
 * @typedef {{ id: string, token: number, ending?: import('../delivery.js').Ending }} ReleasedJob
 * @typedef {[queue: string, id: string, body: string, ...details: unknown[]]} Row A job as GETJOB returns it, with its body in base64.
 * @typedef {{ id: string, token: number, row: Row, host: string, port: number }} Suspect
 * @typedef {{ row: Row, message: string, isCounted: boolean, isOverdue: boolean }} Loss A job whose process has died.
 * @typedef {(
 *   | { type: 'stop', isHurried: boolean }
 *   | { type: 'retire' }
 *   | { type: 'resume' }
 *   | { type: 'isolation', id: string, place: 'isolator' | 'here' | 'nowhere' }
 *   | { type: 'suspect', suspect: Suspect }
 *   | { type: 'loss' | 'dead-letter', loss: Loss }
 * )} Order
 *   After `stop` the jobs have the grace period, and after `retire` as long as they need. `resume` refuses a `worn` report for now.
 *   `loss` is for the `around` hooks and the `error` listeners, and `dead-letter` for a task's `onFinalFailure`.
 * @typedef {(
 *   | { type: 'ready', connection?: import('../portable.js').Connection, name: string, grace: number, queues: string[] }
 *   | { type: 'scheduled' }
 *   | { type: 'heartbeat' }
 *   | { type: 'fetch', isAnswered: boolean }
 *   | { type: 'nodes', known: import('../portable.js').KnownNode[] }
 *   | { type: 'jobs', released: ReleasedJob[], held: HeldJob[] }
 *   | { type: 'alone', id: string }
 *   | { type: 'call', ids: string[] }
 *   | { type: 'unlimited', ids: string[] }
 *   | { type: 'active' }
 *   | { type: 'hung', id: string }
 *   | { type: 'blocked', isWithinLimit: boolean }
 *   | { type: 'overdue', jobs: { id: string, isInHook: boolean }[] }
 *   | { type: 'isolate', suspect: Suspect }
 *   | { type: 'worn', why: string }
 *   | { type: 'outbox', number: number } & import('../services.js').Figures
 *   | { type: 'stopped' }
 *   | { type: 'fail' }
 * )} Report
 *   `alone` precedes a job that runs without others, and `call` the jobs of a chunk that share a time limit.
 *   `unlimited` precedes jobs without a time limit that were not held as such. `active` follows a fetch, or progress.
 *   `isolate` asks where a suspect is to run, and the order `isolation` answers it.
 *   `worn` asks for a replacement. The lease keeper's thread sends `blocked`, and `overdue` with the jobs that may be the cause.
 * @typedef {(error: Error, job: Job) => void} LossListener
 * @typedef {{ wake: () => void, hurry: () => void, onLoss: LossListener, onDeadLetter: LossListener }} WorkerControls
 */

class SupervisorLink {
  /** How many more jobs this process may fetch. */
  quota;
  /** Whether the start hooks have run. */
  hasStarted = false;
  isRetiring = false;
  #disque;
  #maxTasks;
  #maxMemory;
  #needsReplacement = false;
  /** @type {WorkerControls | undefined} */
  #worker;
  /** @type {unknown} The list of members that was last reported. The client replaces it whenever it asks the cluster. */
  #members;
  /** @type {boolean | undefined} */
  #isAnswered;
  #nextActivityReport = 0;
  /** @type {ReleasedJob[]} */
  #released = [];
  #releaseTimer = setTimeout(() => this.flush(), RELEASE_DELAY);
  /** @type {Map<string, (place: string) => void>} By the ID of each suspect for which the supervisor's answer is due. */
  #onAnswer = new Map();
  /** @type {Suspect[]} */
  #suspects = [];
  #onSuspect = () => {};

  /**
   * @param {import('./worker-process.js').ProcessSettings} settings
   * @param {import('../client.js').Disque} disque
   */
  constructor({ maxTasks = Infinity, maxMemory, isFirstStart, isIsolator, threadFile }, disque) {
    this.quota = this.#maxTasks = maxTasks;
    this.#maxMemory = maxMemory;
    this.#disque = disque;
    this.threadFile = threadFile;
    /** Whether no process of this supervisor has declared the schedules yet. */
    this.isFirstStart = isFirstStart;
    /** An isolator fetches nothing. It runs the suspects that the supervisor hands over, one at a time. */
    this.isIsolator = isIsolator;
  }

  /** @param {WorkerControls} worker */
  attach(worker) {
    this.#worker = worker;
  }

  /** @param {Order} order */
  receive(order) {
    switch (order.type) {
      case 'stop':
        return order.isHurried && this.#worker?.hurry();
      case 'retire':
      case 'resume':
        this.quota = order.type === 'retire' ? 0 : Infinity;
        this.isRetiring = order.type === 'retire';
        this.#needsReplacement = true;
        return this.#worker?.wake();
      case 'isolation':
        return this.#onAnswer.get(order.id)?.(order.place);
      case 'suspect':
        this.#suspects.push(order.suspect);
        return this.#onSuspect();
      case 'loss':
      case 'dead-letter': {
        const { row, message, isCounted, isOverdue } = order.loss;
        return this.#worker?.[order.type === 'loss' ? 'onLoss' : 'onDeadLetter'](
          isOverdue ? new JobAborted('time-limit') : new ProcessDied(message, isCounted),
          this.#job(row, undefined),
        );
      }
    }
  }

  /**
   * @param {Row} row
   * @param {import('../connection.js').Address | undefined} node
   */
  #job([queue, id, body, ...details], node) {
    return new Job(this.#disque, [queue, id, Buffer.from(body, 'base64'), ...details], node);
  }

  /**
   * Resolves to true when an isolator has taken a suspect, and to false if it is to run alone in this process. If all isolators are
   * busy, throws `Snooze`: the job waits in the server, not in a slot.
   *
   * @param {Job} job
   * @param {Buffer} body As it was fetched.
   */
  async isolate(job, body) {
    const { id, queue, token, nacks, additionalDeliveries } = job;
    const { host, port } = job[STATE].node;
    const attributes = Object.entries(job.attributes).flat();
    const details = {
      token,
      nacks,
      'additional-deliveries': additionalDeliveries,
      attributes,
      attempt: job.failures + 1,
      'task-format': job[STATE].taskFormat,
    };
    const answer = new Promise((resolve) => this.#onAnswer.set(id, resolve));
    this.send({
      type: 'isolate',
      suspect: { id, token, row: [queue, id, body.toString('base64'), ...Object.entries(details).flat()], host, port },
    });
    const place = await answer.finally(() => this.#onAnswer.delete(id));
    if (place !== 'nowhere') return place === 'isolator';
    // The random delay keeps the suspects of one crash from asking at the same moment again.
    const delay =
      Math.min(ISOLATION_PAUSES[0] * deliveryNumber(job), ISOLATION_PAUSES[1]) * (0.2 + 0.8 * Math.random());
    throw new Snooze(`${PROCESS_DIED} ${RUN_ALONE}`, { delay });
  }

  /** Takes the place of a fetch in an isolator. @param {number} timeout */
  async takeSuspects(timeout) {
    if (this.#suspects.length === 0)
      await atMost(new Promise((resolve) => (this.#onSuspect = () => resolve(undefined))), timeout);
    if (this.#suspects.length === 0) return [];
    const nodes = await this.#disque[CLUSTER].discover();
    return this.#suspects
      .splice(0)
      .map(({ row, host, port }) =>
        this.#job(row, nodes.find((node) => node.host === host && node.port === port) ?? nodes[0]),
      );
  }

  /** Resolves when the report has left the process, after those about jobs that have ended. @param {Report} report */
  send(report) {
    this.hasStarted ||= report.type === 'ready';
    this.flush();
    return sendReport(report);
  }

  /** @param {HeldJob[]} [held] */
  flush(held = []) {
    if (held.length > 0 || this.#released.length > 0)
      return sendReport({ type: 'jobs', released: this.#released.splice(0), held });
  }

  /** Reports whether a node has answered the latest fetch, if that has changed. @param {boolean} isAnswered */
  reportFetch(isAnswered) {
    if (isAnswered !== this.#isAnswered) this.send({ type: 'fetch', isAnswered });
    this.#isAnswered = isAnswered;
    this.reportActivity();
  }

  /** Shows that the process works, or could, although no job has begun or ended. */
  reportActivity() {
    if (performance.now() < this.#nextActivityReport) return;
    this.#nextActivityReport = performance.now() + ACTIVITY_INTERVAL;
    this.send({ type: 'active' });
  }

  /** Reports what a fetch has brought. @param {HeldJob[]} jobs */
  hold(jobs) {
    const cluster = this.#disque[CLUSTER];
    if (cluster.members !== this.#members) this.send({ type: 'nodes', known: knownNodes(cluster) });
    this.#members = cluster.members;
    this.reportFetch(true);
    if (jobs.length === 0) return undefined;
    const sent = this.flush(jobs);
    this.quota = Math.max(0, this.quota - jobs.length);
    if (this.quota === 0) this.#wearOut(`it has fetched ${this.#maxTasks} jobs`);
    return sent;
  }

  /**
   * @param {{ id: string, token: number }} job
   * @param {import('../delivery.js').Ending} [ending]
   */
  release({ id, token }, ending) {
    const isFirst = this.#released.push({ id, token, ending }) === 1;
    if (this.isIsolator) this.flush();
    else if (isFirst) this.#releaseTimer.refresh();
    if (this.#maxMemory === undefined || this.#needsReplacement) return;
    const used = process.memoryUsage.rss();
    if (used > this.#maxMemory) this.#wearOut(`it uses ${Math.round(used / 2 ** 20)} MB of memory`);
  }

  /** Asks for a replacement, and fetches no more unless the supervisor says so. @param {string} why */
  #wearOut(why) {
    if (this.#needsReplacement) return;
    this.#needsReplacement = true;
    this.quota = 0;
    this.send({ type: 'worn', why });
  }
}

module.exports = { SupervisorLink };
