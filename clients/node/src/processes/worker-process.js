// One worker process, as its supervisor sees it: which jobs it holds, whether it keeps their time limits, and how it ends.

'use strict';

const { fork } = require('node:child_process');
const { createInterface } = require('node:readline');

const { CLUSTER } = require('../internal.js');
const { findLeasedJobs } = require('../leased-jobs.js');
const { connect } = require('../portable.js');
const { atMost, startTimer } = require('../timing.js');
const { HAS_GROUPS, killGroup } = require('./descendants.js');
const { giveBack } = require('./leftovers.js');
const { KEEPER_FD } = require('./protocol.js');

/**
 * @typedef {{ isFirstStart: boolean, isIsolator: boolean, threadFile: string, known: import('../portable.js').KnownNode[] }} Role
 * @typedef {import('./cli.js').Settings & Role} ProcessSettings
 * @typedef {import('./link.js').Report} Report
 * @typedef {import('./leftovers.js').Leftover} Leftover
 * @typedef {object} Listener
 * @property {(report: Report) => void} onReport
 * @property {(job: import('./leftovers.js').Returned) => void} onJobEnd
 */

/** Without time limits, a process is killed after so long a silence. The lease keeper has then given up its jobs. */
const SILENT = 310_000;
/** How long a process may take to give its jobs back and run its hooks, after the grace period. */
const EXIT = 15_000;
/** How long a process that is not ready may take to stop. */
const EXIT_BEFORE_READY = 5000;
/** How long a process may take to end after a second Ctrl-C. */
const HURRY = 3000;
/** How long a kill waits for the search for jobs that the process has not read. */
const SEARCH = 3000;

/** For how long the supervisor lets reports of jobs pile up, while they come more often than that. */
const COALESCING = 10;

/** @param {string} text */
const log = (text) => console.error(`disque-worker: ${text}`);

let lastJobsAt = -Infinity;
let willPause = false;

/**
 * Waking the supervisor for each fetch costs more than a short job. So under load it sleeps between two reads, and the
 * reports wait in the channel, where they outlast a crash. Node.js cannot pause that channel in any other way.
 */
function coalesceReports() {
  const isFrequent = performance.now() - lastJobsAt < COALESCING;
  lastJobsAt = performance.now();
  if (willPause || !isFrequent) return;
  willPause = true;
  setImmediate(() => {
    Atomics.wait(new Int32Array(new SharedArrayBuffer(4)), 0, 0, COALESCING);
    [willPause, lastJobsAt] = [false, performance.now()];
  });
}

class WorkerProcess {
  /** Whether its start hooks have run. */
  isReady = false;
  /** @type {boolean | undefined} Whether a node has answered its latest fetch. It is undefined until the first has ended. */
  isAnswered;
  /** When it has last fetched, or a job has begun, ended or reported progress. */
  activeAt = performance.now();
  /** Whether it has a hung job or has reached a limit. */
  needsReplacement = false;
  /** Whether it has a job that only its end can stop. */
  hasHung = false;
  /** Whether it keeps fetching until its replacement is ready. */
  awaitsReplacement = false;
  /** Whether it fetches no more jobs, and will end. */
  isRetiring = false;
  /** Whether its worker has ended with an error that a restart does not mend, such as a wrong password. */
  hasFailed = false;
  /** Whether it has ended while it held jobs. */
  hasLeftJobs = false;
  /** @type {Promise<'retired' | 'crashed' | 'frozen' | 'start_failed'>} Resolves when it has ended and its jobs are given back. */
  ended;

  #child;
  #listener;
  /** @type {Map<string, Leftover & { unlimitedSince?: number }>} */
  #jobs = new Map();
  /** @type {Extract<Report, { type: 'ready' }> | undefined} */
  #worker;
  #known;
  /** @type {{ why: string, isForShutdown: boolean } | undefined} */
  #killed;
  #hasStopped = false;
  #isClosed = false;
  /** @type {NodeJS.Timeout | undefined} */
  #silence;

  /**
   * @param {ProcessSettings} settings
   * @param {string | undefined} inspectAt The address for a debugger.
   * @param {Listener} listener
   */
  constructor(settings, inspectAt, listener) {
    this.inspectAt = inspectAt;
    this.#known = settings.known;
    this.#listener = listener;
    this.isIsolator = settings.isIsolator;
    const execArgv = [...process.execArgv, ...settings.imports.map((name) => `--import=${name}`)];
    if (inspectAt) execArgv.push(`--inspect-port=${inspectAt}`);
    // In a session of its own, the process and its subprocesses do not get the terminal's Ctrl-C.
    this.#child = fork(require.resolve('./child.js'), [JSON.stringify(settings)], {
      execArgv,
      detached: HAS_GROUPS,
      stdio: [0, 1, 2, 'ipc', 'pipe'],
    });
    this.pid = this.#child.pid;
    this.#child.on('error', (error) => log(`process ${this.pid}: ${error.message}`));
    // The application may send messages of its own, for a process manager.
    this.#child.on(
      'message',
      (/** @type {{ disque?: Report } | null} */ message) => message?.disque && this.#receive(message.disque),
    );
    const keeper = /** @type {import('node:stream').Readable | undefined} */ (this.#child.stdio?.[KEEPER_FD]);
    if (keeper)
      createInterface({ input: keeper })
        .on('line', (line) => this.#receive(JSON.parse(line)))
        .on('error', () => {});
    this.#child.on('exit', () => {
      killGroup(this.pid);
      keeper?.destroy();
    });
    this.ended = new Promise((resolve) =>
      this.#child.on('close', (status, signal) => resolve(this.#onClose(status, signal))),
    );
  }

  /** The queue of each job that it holds, or for a partition, that of its task. */
  get queues() {
    return this.#isClosed ? [] : [...this.#jobs.values()].map((job) => job.taskQueue ?? job.queue).filter(Boolean);
  }

  /** The jobs that take a slot. Those that wait for their chunk take none, and nor do hung ones. */
  get runningJobs() {
    return [...this.#jobs.values()].filter(
      ({ isChunked, call, unlimitedSince, isHung }) => !isHung && (!isChunked || call || unlimitedSince !== undefined),
    );
  }

  /** Whether it can take no suspect, since it has a job or has ended. */
  get isBusy() {
    return this.#jobs.size > 0 || this.#isClosed;
  }

  /** Whether its worker can take orders. */
  get isRunning() {
    return this.isReady && !this.#hasStopped && !this.#killed && !this.#isClosed;
  }

  /** Gives the process its grace period to finish its jobs and end. It is killed if that takes too long. @param {'hurry'} [mode] */
  stop(mode) {
    this.isRetiring = true;
    this.order({ type: 'stop', isHurried: mode === 'hurry' });
    const killIn = (/** @type {number} */ ms) => startTimer(() => this.#kill('it did not stop in time', true), ms);
    if (mode === 'hurry') killIn(HURRY);
    else if (this.#worker) killIn(this.#worker.grace + EXIT);
    else startTimer(() => killIn(this.#worker ? this.#worker.grace + EXIT : 0), EXIT_BEFORE_READY);
  }

  /** Lets the process end when its healthy jobs have, however long they take. */
  retire() {
    this.isRetiring = true;
    this.order({ type: 'retire' });
  }

  /** Keeps the time in which the process was suspended from counting as a blocked event loop. */
  resetSilence() {
    this.#silence?.refresh();
  }

  /** @param {import('./link.js').Order} order */
  order(order) {
    this.#child.send?.({ disque: order }, () => {});
  }

  /**
   * Moves a suspect to an isolator, unless this process has given it back or ended meanwhile.
   *
   * @param {import('./link.js').Suspect} suspect
   * @param {WorkerProcess} isolator
   */
  handOver(suspect, isolator) {
    const job = this.#isClosed || this.#killed ? undefined : this.#jobs.get(suspect.id);
    const isTaken = job?.token === suspect.token;
    this.order({ type: 'isolation', id: suspect.id, place: isTaken ? 'isolator' : 'nowhere' });
    if (!isTaken) return;
    this.#jobs.delete(job.id);
    isolator.#jobs.set(job.id, job);
    isolator.order({ type: 'suspect', suspect });
  }

  /** @param {Report} report */
  #receive(report) {
    if (report.type === 'ready' || report.type === 'heartbeat' || (report.type === 'blocked' && report.isWithinLimit)) {
      clearTimeout(this.#silence);
      this.#silence = startTimer(() => this.#onSilence(), SILENT);
    }
    this.#record(report);
    this.#listener.onReport(report);
  }

  /** @param {Report} report */
  #record(report) {
    const job = 'id' in report ? this.#jobs.get(report.id) : undefined;
    switch (report.type) {
      case 'ready':
        [this.isReady, this.#worker] = [true, report];
        return log(
          `process ${this.pid} has started${this.isIsolator ? ', to run jobs alone that were in a crash' : ''}`,
        );
      case 'fetch':
        return void (this.isAnswered = report.isAnswered);
      case 'nodes':
        return void (this.#known = report.known);
      case 'jobs':
        coalesceReports();
        return this.#updateJobs(report);
      case 'active':
        return void (this.activeAt = performance.now());
      case 'unlimited':
        this.activeAt = performance.now();
        return report.ids.forEach((id) => Object.assign(this.#jobs.get(id) ?? {}, { unlimitedSince: this.activeAt }));
      case 'alone':
        return void Object.assign(job ?? {}, { isAlone: true });
      case 'call':
        return report.ids.forEach((id) => Object.assign(this.#jobs.get(id) ?? {}, { call: report.ids }));
      case 'hung':
        Object.assign(job ?? {}, { isHung: true });
        this.hasHung = true;
        return this.#wearOut(`job ${report.id} of ${job?.queue} ignores its time limit`);
      case 'overdue':
        return this.#onOverdue(report.jobs);
      case 'worn':
        return this.#wearOut(report.why);
      case 'stopped':
        return void (this.isRetiring = this.#hasStopped = true);
      case 'fail':
        this.hasFailed = this.#hasStopped = true;
    }
  }

  /** @param {Extract<Report, { type: 'jobs' }>} report */
  #updateJobs({ released, held }) {
    this.activeAt = performance.now();
    for (const { id, token, ending } of released) {
      const job = this.#jobs.get(id);
      if (job && ending) this.#listener.onJobEnd({ queue: job.taskQueue ?? job.queue, ending });
      if (job?.token === token) this.#jobs.delete(id);
    }
    // A job that is fetched again while it runs gets a new token.
    for (const job of held) {
      const known = this.#jobs.get(job.id) ?? { unlimitedSince: job.isUnlimited ? this.activeAt : undefined };
      this.#jobs.set(job.id, Object.assign(known, job));
    }
  }

  /** @param {string} why */
  #wearOut(why) {
    if (!this.needsReplacement) log(`process ${this.pid} is to end, since ${why}`);
    this.needsReplacement = true;
  }

  /** @param {{ id: string, isInHook: boolean }[]} candidates The jobs that may be what blocks the event loop. All are beyond their time limits. */
  #onOverdue(candidates) {
    if (this.#killed) return;
    const [{ id }] = candidates;
    // The jobs of a chunk pass their time limit together.
    const call = this.#jobs.get(id)?.call ?? [id];
    const isOverdue = candidates.every((each) => call.includes(each.id));
    for (const each of isOverdue ? call : []) Object.assign(this.#jobs.get(each) ?? {}, { isInHook: true, isOverdue });
    for (const { id, isInHook } of candidates)
      Object.assign(this.#jobs.get(id) ?? {}, { isInHook, isLikelyCause: call.length === 1 || !isOverdue, isOverdue });
    this.#kill(
      `its event loop was blocked beyond the time limit of job ${id} of ${this.#jobs.get(id)?.queue ?? 'another process'}`,
      false,
    );
  }

  /** A handler without a time limit may block for as long as the `retry` of its job allows. */
  #onSilence() {
    if ([...this.#jobs.values()].some(({ isTask }) => !isTask)) return;
    this.#kill('its event loop was blocked for five minutes; a task that needs longer must have a timeLimit', false);
  }

  /**
   * @param {string} why
   * @param {boolean} isForShutdown
   */
  async #kill(why, isForShutdown) {
    if (this.#isClosed || this.#killed) return;
    this.#killed = { why, isForShutdown };
    // The process must not go on during the search, or a job that is found could be with another worker by the end of it.
    const { connection, name } = this.#worker ?? {};
    if (connection && name && HAS_GROUPS && this.#child.kill('SIGSTOP'))
      await atMost(this.#addUnreadJobs(connection, name), SEARCH);
    this.#child.kill('SIGKILL');
  }

  /**
   * @param {import('../portable.js').Connection} connection
   * @param {string} name
   */
  async #addUnreadJobs(connection, name) {
    try {
      const disque = connect(connection, this.#known);
      for (const id of await findLeasedJobs(disque[CLUSTER], name).finally(() => disque.close())) {
        if (!this.#jobs.has(id)) this.#jobs.set(id, { id, queue: '', token: 0, isTask: false });
      }
    } catch (error) {
      log(`cannot search for the jobs of process ${this.pid}: ${error}`);
    }
  }

  /**
   * @param {number | null} status
   * @param {string | null} signal
   */
  async #onClose(status, signal) {
    this.#isClosed = true;
    clearTimeout(this.#silence);
    const jobs = [...this.#jobs.values()];
    this.hasLeftJobs = jobs.length > 0;
    const how = this.#killed ? `was killed, since ${this.#killed.why}` : `ended with ${signal ?? `status ${status}`}`;
    const isOrderly = status === 0 && (this.#hasStopped || (this.isRetiring && !this.isReady));
    if (!isOrderly || jobs.length > 0) log(`process ${this.pid} ${how}; unfinished jobs: ${jobs.length}`);
    const isForShutdown = isOrderly || Boolean(this.#killed?.isForShutdown);
    // Most crashes come soon after their job has begun, so the newest job is a suspect at once. Unread jobs have no queue.
    const newest = jobs.findLast(({ queue }) => queue !== '');
    if (newest && !isForShutdown && !jobs.some((job) => job.isLikelyCause || job.isOverdue))
      newest.isLikelyCause = true;
    if (jobs.length > 0) await this.#giveBack(jobs, { how, isForShutdown, isIsolator: this.isIsolator });
    if (isForShutdown) return 'retired';
    if (this.#killed) return 'frozen';
    return this.isReady ? 'crashed' : 'start_failed';
  }

  /**
   * @param {Leftover[]} jobs
   * @param {Parameters<typeof giveBack>[2]} end
   */
  async #giveBack(jobs, end) {
    try {
      if (!this.#worker?.connection) throw new Error('the tls options contain a function or a secure context');
      const disque = connect(this.#worker.connection, this.#known);
      const results = await Promise.allSettled(jobs.map((job) => giveBack(disque, job, end)));
      disque.close();
      for (const result of results)
        if (result.status === 'fulfilled' && result.value) this.#listener.onJobEnd(result.value);
      for (const result of results) if (result.status === 'rejected') throw result.reason;
    } catch (error) {
      log(`the jobs of process ${this.pid} return when their leases expire, since they cannot be given back: ${error}`);
    }
  }
}

module.exports = { WorkerProcess, log };
