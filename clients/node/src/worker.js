// The worker: fetches jobs, calls handlers, renews leases, ends in good order.

'use strict';

const { EventEmitter, setMaxListeners } = require('node:events');

const { refuseFailedBatch } = require('./after.js');
const { callHook } = require('./around.js');
const { deliveryNumber } = require('./attempts.js');
const { Callers } = require('./callers.js');
const { Capacity } = require('./capacity.js');
const { Chunk } = require('./chunk.js');
const { Disque } = require('./client.js');
const { isAuthenticationError, positive } = require('./cluster.js');
const { Delivery, putBack } = require('./delivery.js');
const { fetchEntries } = require('./entries.js');
const { DisqueError, Refused, Unreachable } = require('./errors.js');
const { logText } = require('./failure-text.js');
const { Fetcher } = require('./fetcher.js');
const { Gatherer, mostParked } = require('./gathering.js');
const { checkReturned, refuseGenerator } = require('./handlers.js');
const { isAtLeastOnce } = require('./ids.js');
const { CLUSTER, DECLARATION, REPORT, RUN_HERE, SERVICES, STATE, SUPERVISOR } = require('./internal.js');
const { Isolation } = require('./isolation.js');
const { LeaseKeeper } = require('./lease-keeper.js');
const { CONNECTION_NAME } = require('./leased-jobs.js');
const { CLIENT_OPTIONS, checked, checkedForConnection, given } = require('./options.js');
const { portableConnection } = require('./portable.js');
const { IS_LOADING, PROTOCOL, SERVE } = require('./processes/protocol.js');
const { serve } = require('./processes/serve.js');
const { isOutage } = require('./replies.js');
const { Services } = require('./services.js');
const { Shares } = require('./shares.js');
const { DUPLICATE_SIGNAL, onStopSignal } = require('./signals.js');
const { Slots } = require('./slots.js');
const { refuseNestedSuccessors } = require('./successors.js');
const { sizeFor } = require('./tasks/chunks.js');
const { Declarer } = require('./tasks/declarer.js');
const { keyOf, refuseOverlap, taskOf } = require('./tasks/partitions.js');
const { PeriodicTasks } = require('./tasks/periodic.js');
const { TaskRunner } = require('./tasks/runner.js');
const { screen } = require('./tasks/suspects.js');
const { Task } = require('./tasks/task.js');
const { CLEANUP } = require('./time-limit.js');
const { MAX_DELAY, abortable, atMost, sleep } = require('./timing.js');
const { tracing } = require('./tracing.js');
const { queueName } = require('./words.js');

/** How long an idle worker waits at most until it notices that it is to stop. */
const WAIT = 1000;
/** How many jobs are fetched at a time at most. */
const BATCH = 100;
/** The shortest time for which a fetch blocks, however soon a chunk is due, and the time while one waits for a slot. */
const [SHORTEST_FETCH, FETCH_BESIDE_DUE] = [5, 50];
const SHORTEST_PAUSE = 20;
const LONGEST_PAUSE = 1000;
/** A job that fails twice within this time got no backoff from the server. */
const SPIN_WINDOW = 500;
/** Where no extra process can take a suspect, it waits this long. Then it runs beside the other jobs, so that one which hangs cannot stop the worker for good. */
const LONGEST_SUSPECT_WAIT = 300_000;
/** How long the start hooks may go on after a stop. */
const START_AFTER_STOP = 3000;
/** For how long hooks that were entered again are watched for blocking the event loop. */
const HOOK_WATCH = 10_000;
const NOTHING_TO_RUN =
  'there is no handler or task: load the modules that call worker.task(…) or worker.handle(…) before the worker starts. ' +
  'If that is asynchronous, give disque-worker a promise of the worker';
const WORKER_OPTIONS = ['concurrency', 'grace', 'timeLimit', 'renewInterval', 'deployWindow', 'queuePrefix', ...CLIENT_OPTIONS];

class Worker extends EventEmitter {
  #handlers = new Map();
  /** The `TaskRunner` for each queue of a task. */
  #tasks = new Map();
  /** The queues of the partitioned tasks. */
  #partitioned = [];
  #shares = new Shares();
  #fetcher = new Fetcher(this.#shares);
  #capacity = new Capacity(this.#shares, () => this.concurrency);
  /** The promises of the fetches that are under way. */
  #fetches = new Set();
  #fetchFailures = 0;
  #gatherer;
  /** The jobs of chunks that have no outcome yet, by ID. */
  #members = new Map();
  /** The chunks in whose slots further calls may wait, each with its task's queue. */
  #withLaterCalls = [];
  #isolation = new Isolation();
  #periodic = new PeriodicTasks();
  /** The `Declarer` of this run. */
  #declarer;
  #around = [];
  #startHooks = [];
  #stopHooks = [];
  #services = new Services();
  /** Whether this run fetches from a queue. */
  #isChosen;
  #slots = new Slots();
  /** Makes the fetch loop check whether it can ask for more jobs. */
  #wake = () => {};
  #recent = { since: -Infinity, ids: new Set() };
  #stopping = new AbortController();
  #closing = new AbortController();
  #timeLimit;
  #queuePrefix;
  #context;
  #connection;
  /** The `SupervisorLink`, in a process of `disque-worker`. */
  #supervisor;
  #failure;
  #callers = new Callers();
  /** Resolves when `onFinalFailure` has ended for the jobs that the supervisor has dead-lettered. */
  #lateHooks = Promise.resolve();
  /** Resolves when the latest `run` has ended. */
  #ended = Promise.resolve();

  constructor(nodes, all) {
    super();
    const { concurrency = 10, grace = 30_000, timeLimit, renewInterval = 5000, deployWindow = 3_600_000, ...rest } = checkedForConnection(all, WORKER_OPTIONS);
    const options = Object.fromEntries(CLIENT_OPTIONS.map((name) => [name, rest[name]]));
    this.concurrency = positive('concurrency', concurrency);
    this.grace = grace;
    this.disque = new Disque(nodes, options);
    this.#gatherer = new Gatherer(this.disque, {
      mayWait: () => !(this.#stopping.signal.aborted || this.#supervisor?.quota === 0 || this.#supervisor?.isIsolator || this.#isolation.isReserved),
      slots: () => this.concurrency,
    });
    this.#connection = portableConnection(nodes, options);
    this.disque[CLUSTER].setName(CONNECTION_NAME);
    this.#timeLimit = checkTimeLimit(timeLimit);
    this.#queuePrefix = given(all).queuePrefix ?? '';
    if (typeof this.#queuePrefix !== 'string') throw new TypeError(`queuePrefix must be text, not ${typeof this.#queuePrefix}`);
    const report = (error, job) => this.#tell(error, job);
    const closing = this.#closing.signal;
    if (!(deployWindow >= 0)) throw new TypeError(`deployWindow must be a number of milliseconds, not ${deployWindow}`);
    const keeper = new LeaseKeeper(this.#connection, this.disque[CLUSTER]);
    const showToHooks = (error, job) => void this.#showToHooks(error, job);
    this.#context = { disque: this.disque, report, showToHooks, closing, keeper, hung: new Set(), deployWindow, renewInterval: positive('renewInterval', renewInterval) };
    setMaxListeners(Infinity, closing);
  }

  handle(queues, handler, options) {
    const { timeLimit = this.#timeLimit } = checked(options, ['timeLimit']);
    for (const queue of [queues].flat()) {
      queueName(queue);
      if (this.#handlers.has(queue)) throw new TypeError(`two handlers for the queue '${queue}'`);
      refuseOverlap(String(queue), this.#partitioned);
      if (String(queue).endsWith('*')) {
        throw new TypeError(`'${queue}' is no pattern. For a queue per customer, use a task with { partitioned: true }`);
      }
      this.#handlers.set(queue, { handler: refuseGenerator(handler), timeLimit: checkTimeLimit(timeLimit) });
    }
    return this;
  }

  task(name, run, options) {
    const queue = this.#queuePrefix ? this.#queuePrefix + queueName(name) : name;
    const task = new Task(this.disque, queue, options, 'worker');
    const { timeLimit, concurrency, retryOn, giveUpOn, onFinalFailure, partitioned } = given(options);
    if (partitioned) for (const other of this.#handlers.keys()) refuseOverlap(String(other), [queue]);
    if (concurrency !== undefined && !(Number.isInteger(concurrency) && concurrency > 0)) {
      throw new TypeError(`the concurrency of a task must be a positive whole number, not ${concurrency}`);
    }
    const runner = new TaskRunner(run, { ...task[DECLARATION], retryOn, giveUpOn, onFinalFailure }, this.#context);
    this.handle(queue, (job) => runner.handle(job), { timeLimit });
    this.#shares.declare(queue, partitioned ? 'partitioned' : 'task', concurrency, runner.chunking);
    this.#tasks.set(queue, runner);
    if (partitioned) this.#partitioned.push(queue);
    return task;
  }

  around(hook) {
    this.#around.push(refuseGenerator(hook));
    return this;
  }

  schedule(task, options) {
    if (!(task instanceof Task) || !this.#tasks.has(task.queue)) throw new TypeError('schedule needs a task of this worker, as worker.task returns it');
    this.#periodic.add(task, options);
    return this;
  }

  onStart(hook) {
    this.#startHooks.push(checkHook(hook));
    return this;
  }

  onStop(hook) {
    this.#stopHooks.unshift(checkHook(hook));
    return this;
  }

  get [SERVE]() {
    return { protocol: PROTOCOL, serve: (settings) => serve(this, settings) };
  }

  get [SERVICES]() {
    return this.#services;
  }

  [REPORT](error) {
    this.#tell(error);
  }

  [RUN_HERE](queue) {
    const task = this.#tasks.get(taskOf(queue, this.#partitioned));
    if (!task) return undefined;
    return {
      chunking: task.chunking,
      run: (job) => (this.#identify(job), this.#call(() => task.handleInTest(job), job)),
      runChunk: (call) => (call.jobs.forEach((job) => this.#identify(job)), this.#call(() => task.handleChunk(call, 'test'), call.jobs[0])),
      afterDeadLetter: (job, error) => task.afterDeadLetter(job, error),
    };
  }

  stop() {
    this.#stopping.abort();
    this.#wake();
    // A handler or hook that waited for the end would wait for itself.
    return this.#callers.isAwaited() ? Promise.resolve() : this.#ended;
  }

  async run(options) {
    const { signal, only, exclude, [SUPERVISOR]: supervisor } = checked(options, ['signal', 'only', 'exclude']);
    if (globalThis[IS_LOADING]) throw new TypeError('disque-worker runs the worker itself: export the worker, and do not call run()');
    if (this.#handlers.size === 0) throw new TypeError(NOTHING_TO_RUN);
    this.#isChosen = chooseQueues([...this.#handlers.keys()], this.#withPrefix(only), this.#withPrefix(exclude));
    const stop = () => this.stop();
    signal?.addEventListener('abort', stop, { once: true });
    if (signal?.aborted) stop();
    const hurry = new AbortController();
    let signalledAt;
    const onSignal = (name) => {
      signalledAt ??= performance.now();
      if (name === 'SIGINT' && performance.now() - signalledAt > DUPLICATE_SIGNAL) hurry.abort();
      stop();
    };
    const leaveSignals = onStopSignal(onSignal);
    this.disque[CLUSTER].reopen();
    this.#failure = undefined;
    let onEnd;
    this.#ended = new Promise((resolve) => (onEnd = resolve));
    this.#supervisor = this.#context.supervisor = supervisor;
    supervisor?.attach({
      wake: () => this.#wake(),
      hurry: () => hurry.abort(),
      onLoss: (error, job) => this.#onLoss(error, job),
      onDeadLetter: (error, job) => this.#onDeadLetter(error, job),
    });
    // Idle connections do not keep the process alive, and a handler or a hook may wait for something else that does not.
    const keepAlive = setInterval(() => {}, MAX_DELAY);
    try {
      if (!(await this.#runStartHooks(hurry.signal))) return;
      this.#startKeeper();
      supervisor?.send({ type: 'ready', connection: this.#connection, name: CONNECTION_NAME, grace: this.grace, queues: this.#served() });
      const stopServices = this.#services.start(supervisor);
      await this.#serve(hurry.signal).finally(stopServices);
      for (const hook of this.#stopHooks) await this.#callers.run(hook).catch((error) => this.#tell(error));
    } finally {
      clearInterval(keepAlive);
      leaveSignals();
      signal?.removeEventListener('abort', stop);
      this.#closing.abort(new Unreachable('the worker stopped before a node answered; the job will be delivered again'));
      this.disque.close();
      this.#context.keeper.close();
      // Outcomes that were not recorded are reported now, since the program may exit as soon as this returns.
      await atMost(this.#slots.freed(), CLEANUP);
      this.#reset();
      onEnd();
    }
    if (this.#failure) throw this.#failure;
  }

  /** Resolves to false if a hook still runs some seconds after a stop. */
  async #runStartHooks(hurry) {
    let areDone = false;
    const hooks = (async () => {
      for (const hook of this.#startHooks) await this.#callers.run(hook);
      areDone = true;
    })();
    await abortable(hooks, this.#stopping.signal).catch(() => atMost(hooks, START_AFTER_STOP, hurry));
    return areDone;
  }

  #startKeeper() {
    const { keeper } = this.#context;
    const size = Math.max(0, ...this.#served().map((queue) => this.#tasks.get(queue)?.chunking?.size ?? 0));
    if (size > 0) keeper.reserve(this.concurrency * size + mostParked(this.concurrency, size));
    if (this.#supervisor) keeper.supervise({ threadFile: this.#supervisor.threadFile, grace: this.grace });
    const hasLimits = this.#served().some((queue) => this.#handlers.get(queue).timeLimit !== undefined);
    if (hasLimits && (this.#supervisor || this.#tasks.size > 0)) keeper.trackJobs();
  }

  /** A task may be named without the prefix of its queue. */
  #withPrefix(names) {
    const isBare = (name) => !this.#handlers.has(name) && this.#tasks.has(this.#queuePrefix + name);
    return names === undefined ? undefined : [names].flat().map((name) => (isBare(name) ? this.#queuePrefix + name : name));
  }

  async #serve(hurry) {
    const endFetch = new AbortController();
    this.#startDeclaring();
    const fetching = this.#loop(endFetch.signal);
    await abortable(fetching, this.#stopping.signal).catch(() => {});
    const graceEnd = performance.now() + this.grace;
    // The last fetch must have ended, or it would take what is given back. Aborting it could drop a job on its way.
    await atMost(fetching, WAIT + 500);
    endFetch.abort();
    await this.#drain(graceEnd - performance.now(), hurry);
    await atMost(this.#lateHooks, graceEnd - performance.now(), hurry);
  }

  #startDeclaring() {
    const supervisor = this.#supervisor;
    const queues = supervisor?.isIsolator ? [] : this.#served().filter((queue) => this.#tasks.has(queue));
    const served = queues.map((queue) => ({ queue, task: this.#tasks.get(queue), schedules: this.#periodic.of(queue) }));
    this.#declarer = new Declarer(this.disque[CLUSTER], served, { supervisor, report: (error) => this.#tell(error), fail: (error) => this.#fail(error) });
    this.#declarer.run(this.#stopping.signal);
  }

  /** Stops the worker, and makes `run` reject. */
  #fail(error) {
    this.#failure = error;
    this.stop();
  }

  /** Prepares for another `run`. What is left of this one keeps the old signals. */
  #reset() {
    this.#stopping = new AbortController();
    this.#closing = new AbortController();
    this.#context = { ...this.#context, closing: this.#closing.signal };
    setMaxListeners(Infinity, this.#closing.signal);
  }

  async #drain(grace, hurry) {
    await atMost(this.#finishAll(), grace, hurry);
    this.#giveBackParked();
    for (const delivery of this.#slots.deliveries()) delivery.abort('shutdown');
    await atMost(this.#slots.freed(), CLEANUP);
    for (const delivery of this.#slots.deliveries()) delivery.abandon('shutdown');
    const hung = [...this.#context.hung].map((giveBack) => giveBack());
    await atMost(Promise.all([this.#slots.freed(), ...hung]), this.disque[CLUSTER].replyTimeout);
  }

  /** Resolves when the running jobs and the parked ones have ended. */
  async #finishAll() {
    while (this.#gatherer.hasParked) if (!this.#startDueChunk()) await this.#nextChange();
    await this.#slots.freed();
  }

  async #loop(signal) {
    setMaxListeners(Infinity, signal);
    const stopping = this.#stopping.signal;
    while (!stopping.aborted) {
      if (this.#startDueChunk()) continue;
      const quota = this.#supervisor?.quota ?? Infinity;
      if (quota === 0 && this.#slots.size + this.#fetches.size === 0) return void this.stop();
      if (this.#withLaterCalls.length > 0) this.#withLaterCalls = this.#withLaterCalls.filter(({ chunk }) => chunk.hasWaitingCall);
      // A fetch reserves all the slots that it may, so it gets only one while calls wait.
      const most = this.#isolation.isReserved ? 0 : Math.min(this.#withLaterCalls.length > 0 ? 1 : BATCH, quota);
      const reservation = this.#capacity.reserve(this.#served(), this.#freeSlots, most);
      if (!reservation) {
        if (!this.#startWaitingCall()) await this.#nextChange();
        continue;
      }
      const fetching = this.#fetchReserved(reservation, signal, stopping).then(() => {
        this.#capacity.release(reservation);
        this.#fetches.delete(fetching);
        this.#wake();
      });
      this.#fetches.add(fetching);
    }
    await Promise.all(this.#fetches);
  }

  /** Resolves when a slot or a fetch has ended, or a chunk may be due. */
  #nextChange() {
    const woken = new Promise((resolve) => (this.#wake = resolve));
    return this.#gatherer.hasParked ? atMost(woken, this.#untilChunkIsDue) : woken;
  }

  /** At most `WAIT`. */
  get #untilChunkIsDue() {
    const left = this.#gatherer.hasParked ? Math.ceil(this.#gatherer.nextDue - performance.now()) : WAIT;
    return left > 0 ? Math.min(left, WAIT) : FETCH_BESIDE_DUE;
  }

  /** Gives a free slot to parked jobs that are due. Returns whether it has. */
  #startDueChunk() {
    if (!this.#gatherer.hasParked || this.#isolation.isReserved) return false;
    const members = this.#gatherer.takeDue((task) => this.#capacity.hasRoom(task, this.#freeSlots));
    if (members) this.#startChunk(members, () => this.#gatherer.begin(members));
    return members !== undefined;
  }

  #giveBackParked() {
    for (const members of this.#gatherer.takeAll()) this.#startChunk(members).abort('shutdown');
  }

  /** Gives a slot that no fetch wants to a later call of a chunk. Returns whether it has. */
  #startWaitingCall() {
    const waiting = this.#withLaterCalls.find(({ queue }) => !this.#isolation.isReserved && this.#capacity.hasRoom(queue, this.#freeSlots));
    if (waiting) this.#startChunk(waiting.chunk.takeWaitingCall());
    return waiting !== undefined;
  }

  /** Those that fetches have reserved are included. */
  get #freeSlots() {
    return Math.floor(this.concurrency - this.#slots.size);
  }

  /** Returns the queue under which a job's task or handler is registered. A job of a partition also gets its key. */
  #identify(job) {
    const queue = taskOf(job.queue, this.#partitioned);
    if (queue !== job.queue) [job.partition, job[STATE].taskQueue] = [keyOf(queue, job.queue), queue];
    return queue;
  }

  /** Never rejects. After an error it pauses, and keeps the reservation meanwhile. */
  async #fetchReserved({ queues, count }, signal, stopping) {
    const ask = (entries, count, mode) => this.#fetch(entries, count, mode === 'block' ? Math.max(this.#untilChunkIsDue, SHORTEST_FETCH) : 0, signal);
    try {
      await this.#declarer.beforeFetch();
      if (stopping.aborted) return;
      await this.#fetcher.next([...queues], this.#fetcher.count(count, this.#freeSlots), ask);
      this.#fetchFailures = 0;
    } catch (error) {
      if (signal.aborted) return;
      // Waiting does not mend this.
      if (isAuthenticationError(error)) return this.#fail(error);
      this.#supervisor?.reportFetch(!isOutage(error));
      this.#tell(error);
      await sleep(Math.min(LONGEST_PAUSE, SHORTEST_PAUSE * 2 ** this.#fetchFailures++), stopping);
    }
  }

  #served() {
    return [...this.#handlers.keys()].filter(this.#isChosen);
  }

  /** Sends one GETJOB, starts or parks its jobs, and resolves to them. */
  async #fetch(entries, count, timeout, signal) {
    const [closing, stopping] = [this.#closing.signal, this.#stopping.signal];
    const wasBlocked = this.#context.keeper.watchForBlock();
    let jobs = await (this.#supervisor?.isIsolator
      ? this.#supervisor.takeSuspects(WAIT)
      : this.#callers.run(() => fetchEntries(this.disque, entries, { count, timeout, signal }, this.#supervisor?.quota || Infinity)).catch((error) => Promise.reject(withRules(error, entries))));
    if (wasBlocked()) jobs = await this.#stillLeased(jobs);
    const isLate = (job) => closing.aborted || (stopping.aborted && isAtLeastOnce(job.id));
    const [late, timely] = [jobs.filter(isLate), jobs.filter((job) => !isLate(job))];
    if (this.#supervisor) await this.#supervisor.hold(timely.map((job) => this.#held(job)));
    const members = [];
    for (const job of timely) this.#start(job, members);
    if (members.length > 0) this.#gatherer.park(members);
    if (late.length > 0) await Promise.all(late.map((job) => putBack(this.disque[CLUSTER], job).catch((error) => this.#tell(error, job))));
    return jobs;
  }

  /** What the supervisor is told of a job. */
  #held({ id, queue, token }) {
    const taskQueue = taskOf(queue, this.#partitioned);
    const task = this.#tasks.get(taskQueue);
    const isUnlimited = !task?.chunking && this.#handlers.get(taskQueue)?.timeLimit === undefined;
    return { id, queue, token, isTask: task !== undefined, isChunked: task?.chunking && true, isUnlimited, taskQueue: taskQueue === queue ? undefined : taskQueue };
  }

  /** A job that arrived while the event loop was blocked may be with another worker by now. */
  async #stillLeased(jobs) {
    const isLost = (error) => error instanceof Refused && ['STALE', 'ACKED', 'CANCELLED', 'NOJOB'].includes(error.code);
    const areKept = await Promise.all(jobs.map((job) => !isAtLeastOnce(job.id) || job.working().then(() => true, (error) => !isLost(error))));
    return jobs.filter((_, at) => areKept[at]);
  }

  /** Gives the job a slot, or adds it to `members` if its task has chunks. */
  #start(job, members) {
    if ((this.#slots.latest(job.id) ?? this.#members.get(job.id)?.delivery)?.absorb(job)) return;
    const queue = this.#identify(job);
    const task = this.#tasks.get(queue);
    const delivery = new Delivery(job, this.#context, task);
    if (!task?.chunking) return this.#occupy(job, queue, delivery);
    const fetchedAt = performance.now();
    const member = { job, body: job.body, delivery, task: queue, chunking: task.chunking, fetchedAt, startsAt: fetchedAt + task.chunking.wait, size: sizeFor(task.chunking, job) };
    this.#members.set(job.id, member);
    members.push(member);
  }

  /** Without `begin`, the jobs are one call that is ready to run. */
  #startChunk(members, begin) {
    const [{ job }] = members;
    const queue = this.#identify(job);
    const task = this.#tasks.get(queue);
    const chunk = new Chunk(members, {
      context: this.#context,
      task,
      begin,
      onWaitingCalls: () => {
        this.#withLaterCalls.push({ chunk, queue });
        this.#wake();
      },
      screen: (job) => this.#screen(job, task),
      place: (member) => this.#place(member, chunk),
      attempt: (call) => this.#attempt(call.jobs[0], queue, () => task.handleChunk(call, 'worker'), call.jobs),
      onEnd: (member) => {
        if (this.#members.get(member.job.id) === member) this.#members.delete(member.job.id);
        this.#isolation.release(member.job);
      },
      onSettled: (member) => this.#gatherer.settled(member),
    });
    this.#occupy(job, queue, chunk);
    return chunk;
  }

  #occupy(job, queue, delivery) {
    const beganAt = performance.now();
    this.#shares.occupy(queue, queue !== job.queue, beganAt);
    const slot = this.#slots.occupy(delivery);
    const free = () => {
      this.#slots.free(slot);
      this.#shares.release(queue, beganAt);
      this.#isolation.release(job);
      this.#wake();
    };
    const onEnd = (hasSucceeded) => {
      this.#fetcher.record(queue, hasSucceeded);
      // Without backoff on the server, a job that always fails would spin.
      if (!hasSucceeded && this.#failedJustBefore(job) && job.nacks > 1) setTimeout(free, SHORTEST_PAUSE);
      else free();
    };
    delivery.run(onEnd, () => this.#prepare(job, queue, delivery));
  }

  /** Resolves to the handler and the time limit when the job may begin. Throws if it is to be given back. */
  async #prepare(job, queue, delivery) {
    refuseFailedBatch(job);
    const task = this.#tasks.get(queue);
    const { body } = job;
    const { isSuspect } = deliveryNumber(job) === 1 || !this.#supervisor ? {} : await this.#screen(job, task);
    if (task && !(await task.open(job))) return { handler: async () => 'null' };
    const place = isSuspect || this.#supervisor?.isIsolator ? await this.#place({ job, body, delivery, isSuspect }, delivery) : undefined;
    if (place === 'elsewhere') return { handler: async () => {} };
    const { handler } = this.#handlers.get(queue);
    const attempt = this.#attempt(job, queue, task ? handler : async (job) => refuseNestedSuccessors(checkReturned(await handler(job))));
    attempt.isAlone = place === 'alone';
    return attempt;
  }

  /** Resolves to where a job runs: under a supervisor, a suspect runs alone, if possible in another process. `holder` has its slot. */
  async #place({ job, body, delivery, isSuspect }, holder) {
    if (!this.#supervisor) return 'beside-others';
    if (isSuspect) {
      if (await this.#supervisor.isolate(job, body)) {
        delivery.handOver();
        return 'elsewhere';
      }
      this.#isolation.reserve(job);
    }
    return this.#supervisor.isIsolator || (isSuspect && (await this.#waitForOthers(holder))) ? 'alone' : 'beside-others';
  }

  /** Returns the handler within the hooks and a span, and its time limit. For a chunk, `job` is the first of its jobs. */
  #attempt(job, queue, handler, chunk) {
    const { timeLimit: limit } = this.#handlers.get(queue);
    const timeLimit = typeof limit === 'function' ? checkTimeLimit(limit(job) ?? undefined) : limit;
    if (timeLimit === undefined && (chunk || limit)) this.#supervisor?.send({ type: 'unlimited', ids: (chunk ?? [job]).map(({ id }) => id) });
    const run = (guard) => tracing.tracer.process(job, () => this.#call(guard ? () => guard(() => handler(job)) : handler, job), chunk);
    return { handler: run, timeLimit, isAlone: false };
  }

  /** Returns the verdict of `screen`, or a promise of it. An isolator gets only jobs that another process has screened. */
  #screen(job, task) {
    return this.#supervisor?.isIsolator ? {} : screen(this.disque, job, task?.options);
  }

  /** Resolves to whether all other jobs have ended. */
  async #waitForOthers(delivery) {
    await Promise.all(this.#fetches);
    this.#giveBackParked();
    await atMost(this.#slots.freed({ except: delivery }), LONGEST_SUSPECT_WAIT, this.#closing.signal);
    return this.#slots.size === 1;
  }

  /** Records the failure of a job, and returns whether it is the second within a moment. */
  #failedJustBefore({ id }) {
    if (performance.now() - this.#recent.since > SPIN_WINDOW) this.#recent = { since: performance.now(), ids: new Set() };
    return this.#recent.ids.size === this.#recent.ids.add(id).size;
  }

  #call(handler, job) {
    return this.#around.length === 0 ? this.#callers.run(() => handler(job), checkReturned) : this.#callInHooks(handler, job);
  }

  async #callInHooks(handler, job) {
    let result;
    const innermost = async () => (result = checkReturned(await handler(job)));
    await this.#callers.run(this.#around.reduceRight((next, hook) => () => callHook(hook, job, next), innermost));
    return result;
  }

  /** Lets the hooks see an error that no running hook can: that of a hung job, or of one whose process has died. */
  async #showToHooks(error, job) {
    const show = () => this.#call(() => Promise.reject(error), job).catch((thrown) => thrown !== error && thrown?.cause !== error && this.#tell(thrown, job));
    if (!this.#supervisor) return show();
    // A hook may be what has blocked the last process. It then gets a time limit like a job, so that this process is replaced soon.
    const [{ keeper }, entry] = [this.#context, { id: job.id, token: 0 }];
    keeper.keep(entry);
    await atMost(keeper.run(entry, CLEANUP, show), HOOK_WATCH);
    keeper.drop(entry);
  }

  /** Reports a job of a process that has died. */
  #onLoss(error, job) {
    this.#tasks.get(this.#identify(job))?.unpack(job);
    if (this.listenerCount('error') > 0) this.#tell(error, job);
    this.#showToHooks(error, job);
  }

  #onDeadLetter(error, job) {
    const [earlier, hook] = [this.#lateHooks, this.#tasks.get(this.#identify(job))?.afterDeadLetter(job, error)];
    this.#lateHooks = earlier.then(() => hook);
  }

  /** An 'error' event without a listener would end the process. */
  #tell(error, job) {
    try {
      if (this.listenerCount('error') > 0) return void this.emit('error', error, job);
    } catch (listenerError) {
      console.error("disque-client: a listener for 'error' threw:", logText(listenerError));
    }
    console.error('disque-client:', job ? `job ${job.id} of ${job.queue}:` : '', error instanceof DisqueError ? error.message : logText(error));
  }
}

/** Returns a function that tells whether a queue is served. */
function chooseQueues(known, included, excluded) {
  const unknown = [...(included ?? []), ...(excluded ?? [])].find((queue) => !known.includes(queue));
  if (unknown !== undefined) throw new TypeError(`there is no task or handler for '${unknown}'; the queues are ${known.join(', ')}`);
  const isChosen = (queue) => (included?.includes(queue) ?? true) && !excluded?.includes(queue);
  if (!known.some(isChosen)) throw new TypeError('only and exclude leave no queue to serve');
  return isChosen;
}

/** Adds to the refusal of a fetch which ACL rules it needs, since the server does not name the queue. */
function withRules(error, entries) {
  if (!(error instanceof Refused && error.message.includes('access a key'))) return error;
  return new Refused(`${error.message}: the worker's ACL user needs ${entries.map(([, name]) => `~${name}`).join(' ')}`);
}

function checkHook(hook) {
  if (typeof refuseGenerator(hook) !== 'function') throw new TypeError('a hook must be a function');
  return hook;
}

function checkTimeLimit(limit) {
  return limit === undefined || typeof limit === 'function' ? limit : positive('timeLimit', limit);
}

module.exports = { Worker };
