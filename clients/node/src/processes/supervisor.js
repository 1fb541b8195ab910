// Keeps a number of worker processes running. It loads no application code, and each process starts afresh, so the processes
// share no connections.

'use strict';

const { DUPLICATE_SIGNAL } = require('../signals.js');
const { Isolators } = require('./isolators.js');
const { WorkerProcess, log } = require('./worker-process.js');

/** The pause before a process that died without a job is replaced. */
const RESTART_PAUSE = 1000;
/** How long processes may take to end after a second Ctrl-C. */
const HURRY = 3000;
/** A bundle lacks the file of the lease keeper's thread. */
const THREAD_FILE = require.resolve('../lease-keeper-thread.js');

class Supervisor {
  #settings;
  /** @type {Set<WorkerProcess>} */
  #processes = new Set();
  #isolators;
  /** @type {import('../portable.js').KnownNode[]} */
  #known = [];
  /** Whether any worker has started. Until then, a process that ends shows a mistake in the application. */
  #hasStarted = false;
  /** Replacement processes do not set schedules, since newer workers elsewhere may have changed them. */
  #hasScheduled = false;
  /** Whether new processes wait for a pause to end, or with `--reload` for a change. */
  #isPaused = false;
  /** @type {number | undefined} The exit status, once the supervisor is stopping. */
  #status;
  /** @type {(status: number) => void} */
  #finish = () => {};

  /** @param {import('./cli.js').Settings} settings */
  constructor(settings) {
    this.#settings = settings;
    this.#isolators = new Isolators(settings.processes, () => (this.#isPaused || this.#status !== undefined ? undefined : this.#spawn('isolator')));
  }

  /** @returns {Promise<number>} The exit status. */
  run() {
    /** @type {number | undefined} */
    let signalledAt;
    for (const name of ['SIGTERM', 'SIGINT']) {
      process.on(name, () => {
        signalledAt ??= performance.now();
        this.#stop(0, name === 'SIGINT' && performance.now() - signalledAt > DUPLICATE_SIGNAL ? HURRY : undefined);
      });
    }
    return new Promise((resolve) => {
      this.#finish = resolve;
      this.#update();
    });
  }

  /** @param {string} file */
  reload(file) {
    log(`restarting, since ${file} has changed`);
    for (const each of this.#processes) each.stop();
    this.#hasStarted = this.#hasScheduled = this.#isPaused = false;
    // The new code may name another cluster.
    this.#known = [];
    this.#update();
  }

  /**
   * @param {number} status
   * @param {number} [timeout]
   */
  #stop(status, timeout) {
    this.#status ??= status;
    for (const each of this.#processes) each.stop(timeout);
    this.#update();
  }

  /** Starts the processes that are missing, or finishes once all have stopped. */
  #update() {
    if (this.#status !== undefined) {
      if (this.#processes.size === 0) this.#finish(this.#status);
      return;
    }
    const wanted = this.#settings.processes;
    const fetchers = () => [...this.#processes].filter(({ isIsolator }) => !isIsolator);
    const active = () => fetchers().filter(({ isRetiring, hasHung }) => !isRetiring && !hasHung).length;
    // A replacement starts while the process before it finishes its jobs. The second limit keeps those from piling up.
    while (!this.#isPaused && active() < wanted && fetchers().length < 2 * wanted) this.#spawn('fetcher');
  }

  /** @param {'fetcher' | 'isolator'} role */
  #spawn(role) {
    const isIsolator = role === 'isolator';
    const settings = { ...this.#settings, appliesSchedules: !this.#hasScheduled && !isIsolator, isIsolator, threadFile: THREAD_FILE, known: this.#known };
    /** @type {WorkerProcess} */
    const child = new WorkerProcess(settings, (report) => this.#onReport(child, report));
    this.#processes.add(child);
    child.ended.then(() => this.#onEnd(child));
    return child;
  }

  /**
   * @param {WorkerProcess} child
   * @param {import('./link.js').Report} report
   */
  #onReport(child, report) {
    const { type } = report;
    if (child.isIsolator) return this.#isolators.tend(child);
    if (type === 'nodes' && !child.isRetiring) this.#known = report.known;
    if (type === 'scheduled' && !child.isRetiring) this.#hasScheduled = true;
    if (type === 'isolate') this.#isolators.reserve({ asker: child, suspect: report.suspect });
    if (type === 'retire' || type === 'stuck') this.#update();
    if (type !== 'ready') return;
    this.#hasStarted = true;
    [...this.#processes].find(({ hasHung, isRetiring }) => hasHung && !isRetiring)?.stop();
  }

  /** @param {WorkerProcess} child */
  #onEnd(child) {
    this.#processes.delete(child);
    this.#isolators.remove(child);
    const isBroken = !child.isRetiring && (child.isReady ? child.hasFailed : !this.#hasStarted);
    if (isBroken && !this.#settings.reload) return this.#stop(1);
    if (isBroken) {
      log('waiting for a change');
      this.#isPaused = true;
    } else if (!child.isRetiring && !child.hasLeftJobs && !this.#isPaused) {
      this.#isPaused = true;
      setTimeout(() => {
        this.#isPaused = false;
        this.#update();
      }, RESTART_PAUSE);
    }
    this.#update();
  }
}

module.exports = { Supervisor };
