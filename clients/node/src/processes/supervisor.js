// Keeps a number of worker processes running. It loads no application code, and each process starts afresh, so the processes
// share no connections.

'use strict';

const { DUPLICATE_SIGNAL } = require('../signals.js');
const { WorkerProcess, log } = require('./worker-process.js');

/** The pause before a process that died without a job is replaced. */
const RESTART_PAUSE = 1000;
/** How long processes may take to end after a second Ctrl-C. */
const HURRY = 3000;

class Supervisor {
  #settings;
  /** @type {Set<WorkerProcess>} */
  #processes = new Set();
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
    const active = () => [...this.#processes].filter(({ isRetiring }) => !isRetiring).length;
    // A replacement starts while the process before it finishes its jobs. The second limit keeps those from piling up.
    while (!this.#isPaused && active() < wanted && this.#processes.size < 2 * wanted) this.#spawn();
  }

  #spawn() {
    const child = new WorkerProcess({ ...this.#settings, appliesSchedules: !this.#hasScheduled, known: this.#known }, (report) => {
      const { type } = report;
      if (type === 'nodes' && !child.isRetiring) this.#known = report.known;
      if (type === 'ready') this.#hasStarted = true;
      if (type === 'scheduled' && !child.isRetiring) this.#hasScheduled = true;
      if (type === 'retire' || type === 'stuck') this.#update();
    });
    this.#processes.add(child);
    child.ended.then(() => this.#onEnd(child));
  }

  /** @param {WorkerProcess} child */
  #onEnd(child) {
    this.#processes.delete(child);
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
