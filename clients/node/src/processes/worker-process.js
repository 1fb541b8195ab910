// One worker process, as its supervisor sees it: which jobs it holds, whether it keeps their time limits, and what becomes
// of them when it ends.

'use strict';

const { fork } = require('node:child_process');

const { JobAborted } = require('../errors.js');
const { isOutdated } = require('../fencing.js');
const { isAtLeastOnce } = require('../ids.js');
const { CLUSTER } = require('../internal.js');
const { findLeasedJobs } = require('../leased-jobs.js');
const { connect } = require('../portable.js');
const { PROCESS_DIED, RUN_ALONE } = require('../tasks/limits.js');
const { atMost, startTimer } = require('../timing.js');

/**
 * @typedef {import('./cli.js').Settings & { appliesSchedules: boolean, isIsolator: boolean, threadFile: string, known: import('../portable.js').KnownNode[] }} ProcessSettings
 * @typedef {import('./link.js').Report} Report
 * @typedef {import('./link.js').HeldJob & { isAlone?: boolean, isStuck?: boolean, isLikelyCause?: boolean, timer?: NodeJS.Timeout }} HeldJob
 */

/** A process that says nothing about a job for this long after its time limit has a blocked event loop. */
const BLOCKED = 3000;
/** Without time limits, a process is killed after so long a silence. The lease keeper has then given up its jobs. */
const SILENT = 310_000;
/** How long a process may take to give its jobs back and run its hooks, after the grace period. */
const EXIT = 15_000;
/** How long a kill waits for the search for jobs that the process has not read. */
const SEARCH = 3000;

/** @param {string} text */
const log = (text) => console.error(`disque-worker: ${text}`);

class WorkerProcess {
  /** Whether its worker has started. */
  isReady = false;
  /** Whether it fetches no more jobs, so that it needs a replacement. */
  isRetiring = false;
  /** Whether it has a job that only its end can stop. It keeps fetching until its replacement is ready. */
  hasHung = false;
  /** Whether its worker has ended with an error that a restart does not mend, such as a wrong password. */
  hasFailed = false;
  /** Whether it has ended while it held jobs. */
  hasLeftJobs = false;
  /** @type {Promise<void>} Resolves when it has ended and its jobs are given back. */
  ended;

  #child;
  /** @type {Map<string, HeldJob>} */
  #jobs = new Map();
  /** @type {import('../portable.js').Connection | undefined} */
  #connection;
  #known;
  #grace = 0;
  /** @type {{ why: string, isForShutdown: boolean } | undefined} */
  #killed;
  #isClosed = false;
  /** @type {NodeJS.Timeout | undefined} */
  #silence;

  /**
   * @param {ProcessSettings} settings
   * @param {(report: Report) => void} onReport
   */
  constructor(settings, onReport) {
    this.#known = settings.known;
    this.isIsolator = settings.isIsolator;
    const execArgv = [...process.execArgv, ...settings.imports.map((name) => `--import=${name}`)];
    this.#child = fork(require.resolve('./child.js'), [JSON.stringify(settings)], { execArgv, serialization: 'advanced' });
    this.#child.on('error', (error) => log(`process ${this.#child.pid}: ${error.message}`));
    this.#child.on('message', (/** @type {{ disque?: Report } | null} */ message) => {
      // The application may send messages of its own, for a process manager.
      if (!message?.disque) return;
      this.#receive(message.disque);
      onReport(message.disque);
    });
    this.ended = new Promise((resolve) => this.#child.on('close', (status, signal) => resolve(this.#onClose(status, signal))));
  }

  /** Asks the process to finish its jobs and end. It is killed if that takes too long. @param {number} [timeout] */
  stop(timeout = this.#grace + EXIT) {
    this.isRetiring = true;
    this.order({ type: 'stop' });
    startTimer(() => this.#kill('it did not stop in time', true), timeout);
  }

  /** @param {import('./link.js').Order} order */
  order(order) {
    this.#child.send({ disque: order }, () => {});
  }

  /** Whether it can take no suspect, since it has a job or has ended. */
  get isBusy() {
    return this.#jobs.size > 0 || this.#isClosed;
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
    this.order({ type: 'isolation', id: suspect.id, isTaken });
    if (!isTaken) return;
    this.#jobs.delete(job.id);
    isolator.#jobs.set(job.id, job);
    isolator.order({ type: 'suspect', suspect });
  }

  /** @param {Report} report */
  #receive(report) {
    const job = 'id' in report ? this.#jobs.get(report.id) : undefined;
    // Any report about a job shows that the event loop runs.
    if (job && (report.type !== 'release' || report.token === job.token)) job.timer = void clearTimeout(job.timer);
    if (report.type === 'ready' || report.type === 'heartbeat') {
      clearTimeout(this.#silence);
      this.#silence = startTimer(() => this.#onSilence(), SILENT);
    }
    switch (report.type) {
      case 'ready':
        [this.isReady, this.#connection, this.#grace] = [true, report.connection, report.grace];
        return log(`process ${this.#child.pid} has started${this.isIsolator ? ', to run jobs alone that were in a crash' : ''}`);
      case 'nodes':
        this.#known = report.known;
        return;
      case 'hold':
        // A job that is fetched again while it runs gets a new token.
        for (const held of report.jobs) this.#jobs.set(held.id, Object.assign(this.#jobs.get(held.id) ?? {}, held));
        return;
      case 'begin':
        return job && this.#begin(job, report);
      case 'stuck':
        if (job) job.isStuck = true;
        this.hasHung = true;
        log(`process ${this.#child.pid} is to end, since job ${report.id} of ${job?.queue} ignores its time limit`);
        return (this.isRetiring || this.isIsolator) && this.stop();
      case 'release':
        return job?.token === report.token && this.#jobs.delete(job.id);
      case 'retire':
        return this.#retire(report.why);
      case 'fail':
        this.hasFailed = true;
    }
  }

  /**
   * @param {HeldJob} job
   * @param {{ timeLimit?: number, isAlone: boolean }} attempt
   */
  #begin(job, { timeLimit, isAlone }) {
    job.isAlone = isAlone;
    const why = `its event loop was blocked beyond the time limit of job ${job.id} of ${job.queue}`;
    if (timeLimit === undefined) return;
    job.timer = startTimer(() => {
      job.isLikelyCause = !this.#killed;
      this.#kill(why, false);
    }, timeLimit + BLOCKED);
  }

  /** A job with a time limit has its own timer, and a handler may block for as long as the `retry` of its job allows. */
  #onSilence() {
    if ([...this.#jobs.values()].some(({ timer, isTask }) => timer || !isTask)) return;
    this.#kill('its event loop was blocked for five minutes; a task that needs longer must have a timeLimit', false);
  }

  /** @param {string} why */
  #retire(why) {
    if (!this.isRetiring) log(`process ${this.#child.pid} is ending, since ${why}`);
    this.isRetiring = true;
  }

  /**
   * @param {string} why
   * @param {boolean} isForShutdown
   */
  async #kill(why, isForShutdown) {
    if (this.#isClosed || this.#killed) return;
    this.#killed = { why, isForShutdown };
    // The process must not go on during the search, or a job that is found could be with another worker by the end of it.
    if (this.#connection && process.platform !== 'win32' && this.#child.kill('SIGSTOP')) await atMost(this.#addUnreadJobs(this.#connection), SEARCH);
    this.#child.kill('SIGKILL');
  }

  /** @param {import('../portable.js').Connection} connection */
  async #addUnreadJobs(connection) {
    try {
      const disque = connect(connection, this.#known);
      for (const id of await findLeasedJobs(disque[CLUSTER], this.#child.pid).finally(() => disque.close())) {
        if (!this.#jobs.has(id)) this.#jobs.set(id, { id, queue: '', token: 0, isTask: false });
      }
    } catch (error) {
      log(`cannot search for the jobs of process ${this.#child.pid}: ${error}`);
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
    for (const { timer } of jobs) clearTimeout(timer);
    const how = this.#killed ? `was killed, since ${this.#killed.why}` : `ended with ${signal ?? `status ${status}`}`;
    if (status !== 0 || !this.isRetiring) log(`process ${this.#child.pid} ${how}; unfinished jobs: ${jobs.length}`);
    if (jobs.length === 0) return;
    // Most crashes come soon after their job has begun, so the newest job is a suspect at once. Unread jobs have no queue.
    const newest = jobs.findLast(({ queue }) => queue !== '');
    const isCrash = !this.#killed?.isForShutdown && !(this.isRetiring && status === 0);
    if (newest && isCrash && !jobs.some(({ isLikelyCause }) => isLikelyCause)) newest.isLikelyCause = true;
    try {
      if (!this.#connection) throw new Error('the tls options contain a function or a secure context');
      const disque = connect(this.#connection, this.#known);
      const results = await Promise.allSettled(jobs.map((job) => this.#giveBack(disque, job, how)));
      disque.close();
      for (const result of results) if (result.status === 'rejected' && !isOutdated(result.reason)) throw result.reason;
    } catch (error) {
      log(`the jobs of process ${this.#child.pid} return when their leases expire, since they cannot be given back: ${error}`);
    }
  }

  /**
   * A failure is counted only for a job that is known to be the cause.
   *
   * @param {import('../client.js').Disque} disque
   * @param {HeldJob} job
   * @param {string} how
   */
  async #giveBack(disque, { id, token, isTask, isAlone, isStuck, isLikelyCause }, how) {
    // A job with retry 0 never runs again. That of a task is dead-lettered, since a caller may wait for its end.
    if (!isAtLeastOnce(id) && !isTask) return;
    const mark = isLikelyCause && !isAlone && isAtLeastOnce(id) ? `; ${RUN_ALONE}` : '';
    const reason = isStuck ? String(new JobAborted('time-limit')) : `${PROCESS_DIED} the process ${how}${mark}`;
    const isCause = Boolean(isStuck || (isAlone && !this.#killed?.isForShutdown));
    await disque.nack(id, { token, reason, count: isCause, dead: !isAtLeastOnce(id) });
  }
}

module.exports = { WorkerProcess, log };
