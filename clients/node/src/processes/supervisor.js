// Keeps a number of worker processes running. It loads no application code, and each process starts afresh, so the processes
// share no connections.
//
// A worn process is normally replaced by one that starts beside it. If the application cannot run in one more process, as when it
// listens on a port, processes are replaced *in place*: the old one ends first.

'use strict';

const { DUPLICATE_SIGNAL } = require('../signals.js');
const { HAS_GROUPS, suspendWithGroups } = require('./descendants.js');
const { Counters } = require('./health.js');
const { freeAddress, releaseInspector } = require('./inspector.js');
const { Isolators } = require('./isolators.js');
const { WorkerProcess, log } = require('./worker-process.js');

/** The pause before a process that died without a job is replaced. It doubles with each start that fails, up to the second time. */
const RESTART_PAUSES = [1000, 30_000];
/** As many processes may retire at a time as should work, and at least so many. Further worn ones keep working. */
const FEWEST_RETIRING = 4;
/** How long processes are replaced in place after an extra one could not start. */
const IN_PLACE = 60_000;
/** How many jobs of dead processes wait at most for a process whose hooks can be told. */
const MAX_LOSSES = 1000;
/** A bundle lacks the file of the lease keeper's thread. */
const THREAD_FILE = require.resolve('../lease-keeper-thread.js');

class Supervisor {
  counters = new Counters();
  #settings;
  /** @type {Set<WorkerProcess>} */
  #processes = new Set();
  /** @type {WeakSet<WorkerProcess>} Worn processes that were told to keep working. */
  #resumed = new WeakSet();
  #isolators;
  #inspector = releaseInspector();
  /** @type {import('../portable.js').KnownNode[]} */
  #known = [];
  /** @type {import('./link.js').Order[]} */
  #losses = [];
  /** Whether any worker has started. Until then, a process that ends shows a mistake in the application. */
  #hasStarted = false;
  /** Whether a process has declared the schedules. From then on, a refused schedule stops no process. */
  #hasScheduled = false;
  /** Whether new processes wait for a pause to end, or with `--reload` for a change. */
  #isPaused = false;
  #failedStarts = 0;
  #inPlaceUntil = -Infinity;
  /** @type {number | undefined} The exit status, once the supervisor is stopping. */
  #status;
  /** @type {(status: number) => void} */
  #finish = () => {};

  /** @param {import('./cli.js').Settings} settings */
  constructor(settings) {
    this.#settings = settings;
    this.#isolators = new Isolators(settings.processes, () =>
      this.#isPaused || this.isStopping ? undefined : this.#spawn('isolator'),
    );
  }

  get processes() {
    return [...this.#processes];
  }

  get isStopping() {
    return this.#status !== undefined;
  }

  get #isInPlace() {
    // After a reload, the debugger must find the new process at the port of the old one.
    return performance.now() < this.#inPlaceUntil || (this.#settings.reload && this.#inspector !== undefined);
  }

  /** @returns {Promise<number>} The exit status. */
  run() {
    /** @type {number | undefined} */
    let signalledAt;
    for (const name of ['SIGTERM', 'SIGINT', 'SIGHUP']) {
      process.on(name, () => {
        signalledAt ??= performance.now();
        this.#stop(0, name === 'SIGINT' && performance.now() - signalledAt > DUPLICATE_SIGNAL ? 'hurry' : undefined);
      });
    }
    if (HAS_GROUPS) process.once('SIGTSTP', () => this.#suspend());
    return new Promise((resolve) => {
      this.#finish = resolve;
      this.#update();
    });
  }

  /** Passes Ctrl-Z on to the processes. */
  #suspend() {
    suspendWithGroups(this.processes.flatMap(({ pid }) => pid ?? []));
    for (const each of this.#processes) each.resetSilence();
    process.once('SIGTSTP', () => this.#suspend());
  }

  /** @param {string} file */
  reload(file) {
    log(`restarting, since ${file} has changed`);
    for (const each of this.#processes) each.stop();
    this.#hasStarted = this.#hasScheduled = this.#isPaused = false;
    // The new code may name another cluster.
    this.#known = [];
    this.#inPlaceUntil = -Infinity;
    this.#update();
  }

  /**
   * @param {number} status
   * @param {'hurry'} [mode]
   */
  #stop(status, mode) {
    this.#status ??= status;
    for (const each of this.#processes) each.stop(mode);
    this.#update();
  }

  /** Retires worn processes and starts those that are missing, or finishes once all have stopped. */
  #update() {
    if (this.#status !== undefined) {
      if (this.#processes.size === 0) this.#finish(this.#status);
      return;
    }
    const wanted = this.#settings.processes;
    for (const each of this.#processes) if (each.needsReplacement && !each.isRetiring) this.#replace(each);
    const active = () =>
      this.processes.filter(
        ({ isIsolator, isRetiring, awaitsReplacement }) => !isIsolator && !isRetiring && !awaitsReplacement,
      );
    while (!this.#isPaused && (this.#isInPlace ? this.#processes.size : active().length) < wanted)
      this.#spawn('fetcher');
  }

  /** @param {WorkerProcess} worn */
  #replace(worn) {
    if (this.#isInPlace || worn.isIsolator) return worn.retire();
    if (worn.awaitsReplacement) return undefined;
    const leaving = this.processes.filter(
      ({ isIsolator, isRetiring, awaitsReplacement }) => !isIsolator && (isRetiring || awaitsReplacement),
    );
    if (leaving.length < Math.max(FEWEST_RETIRING, this.#settings.processes)) {
      // A process with a hung job is otherwise healthy, so no fetching is lost to the start of its replacement.
      worn.awaitsReplacement = worn.hasHung;
      return worn.hasHung ? undefined : worn.retire();
    }
    if (this.#resumed.has(worn)) return undefined;
    this.#resumed.add(worn);
    log(`worker process ${worn.pid} keeps working, since ${leaving.length} processes are still finishing their jobs`);
    return worn.order({ type: 'resume' });
  }

  /** @param {'fetcher' | 'isolator'} role */
  #spawn(role) {
    const isIsolator = role === 'isolator';
    const isExtra = this.#processes.size >= this.#settings.processes;
    const settings = {
      ...this.#settings,
      isFirstStart: !this.#hasScheduled && !isIsolator,
      isIsolator,
      threadFile: THREAD_FILE,
      known: this.#known,
    };
    const taken = this.processes.map((each) => each.inspectAt);
    const inspectAt = this.#inspector && freeAddress(this.#inspector, taken);
    /** @type {WorkerProcess} */
    const child = new WorkerProcess(settings, inspectAt, {
      onReport: (report) => this.#onReport(child, report),
      onJobEnd: (job) => this.#onJobEnd(job),
    });
    this.#processes.add(child);
    child.ended.then((reason) => {
      this.counters.countExit(reason);
      this.#onEnd(child, isExtra);
    });
    return child;
  }

  /**
   * @param {WorkerProcess} child
   * @param {import('./link.js').Report} report
   */
  #onReport(child, report) {
    const { type } = report;
    if (type === 'worn' || type === 'hung' || type === 'stopped') this.#update();
    if (child.isIsolator) return this.#isolators.assignOrStop(child);
    if (type === 'nodes' && !child.isRetiring) this.#known = report.known;
    if (type === 'scheduled' && !child.isRetiring) this.#hasScheduled = true;
    if (type === 'outbox') this.counters.recordOutbox(report);
    if (type === 'fetch') this.#failedStarts = 0;
    if (type === 'isolate' && this.#isInPlace) child.order({ type: 'isolation', id: report.suspect.id, place: 'here' });
    else if (type === 'isolate') this.#isolators.reserve({ asker: child, suspect: report.suspect });
    if (type !== 'ready') return;
    this.#hasStarted = true;
    this.counters.addQueues(report.queues);
    this.processes.find(({ awaitsReplacement, isRetiring }) => awaitsReplacement && !isRetiring)?.retire();
    this.#passOnLosses();
  }

  /** @param {import('./leftovers.js').Returned} job */
  #onJobEnd({ queue, ending, orders = [] }) {
    this.counters.countAttempt(queue, ending);
    if (orders.length === 0) return;
    if (this.#losses.length < MAX_LOSSES) this.#losses.push(...orders);
    this.#passOnLosses();
  }

  /** Lets the hooks of a process see the jobs whose processes have died. */
  #passOnLosses() {
    const heir = this.processes.find(
      ({ isRunning, isRetiring, isIsolator }) => isRunning && !isRetiring && !isIsolator,
    );
    if (heir) for (const order of this.#losses.splice(0)) heir.order(order);
  }

  /**
   * @param {WorkerProcess} child
   * @param {boolean} isExtra Whether it was started beyond the wanted number.
   */
  #onEnd(child, isExtra) {
    this.#processes.delete(child);
    this.#isolators.remove(child);
    // A port that is in use may end the process only just after its start hooks.
    const hasNotStarted = !child.isRetiring && child.isAnswered === undefined && !(child.isReady && child.hasFailed);
    const isBroken = !child.isRetiring && (child.isReady ? child.hasFailed : !this.#hasStarted);
    if (hasNotStarted && isExtra && !this.isStopping) this.#replaceInPlace();
    else if (isBroken && !this.#settings.reload) return this.#stop(1);
    else if (isBroken) {
      log('waiting for a change');
      this.#isPaused = true;
    } else if (!child.isRetiring && !child.hasLeftJobs && !this.#isPaused)
      this.#pause(hasNotStarted ? this.#failedStarts++ : 0);
    this.#update();
  }

  #replaceInPlace() {
    if (!this.#isInPlace) log('an extra worker process could not start, so processes are replaced in place');
    this.#inPlaceUntil = performance.now() + IN_PLACE;
    for (const each of this.#processes) if (each.isIsolator) each.retire();
    setTimeout(() => this.#update(), IN_PLACE + RESTART_PAUSES[0]);
  }

  /** @param {number} earlierFailures */
  #pause(earlierFailures) {
    this.#isPaused = true;
    const resume = () => {
      this.#isPaused = false;
      this.#update();
    };
    setTimeout(resume, Math.min(RESTART_PAUSES[0] * 2 ** earlierFailures, RESTART_PAUSES[1]));
  }
}

module.exports = { Supervisor };
