// The jobs of a chunked task that take one slot of a worker. They run in one or more calls.

'use strict';

const { refuseFailedBatch } = require('./after.js');
const { deliveryNumber } = require('./attempts.js');
const { JobAborted, TryAgain } = require('./errors.js');
const { failureText } = require('./failure-text.js');
const { split } = require('./gathering.js');
const { Running, throwIfCutShort } = require('./running.js');
const { ChunkCall } = require('./tasks/chunks.js');

/** A job that has waited longer is renewed before its call, since only that shows whether it was cancelled. */
const UNCONFIRMED = 50;

/**
 * @typedef {import('./client.js').Job} Job
 * @typedef {import('./gathering.js').Member} Member
 * @typedef {import('./delivery.js').Outcome} Outcome
 * @typedef {object} Host What a chunk needs of its worker.
 * @property {import('./delivery.js').Context} context
 * @property {import('./tasks/runner.js').TaskRunner} task
 * @property {() => Promise<void>} [begin] Missing for jobs that are ready to run, or to be given back.
 * @property {() => void} onWaitingCalls
 * @property {(job: Job) => import('./tasks/suspects.js').Verdict | Promise<import('./tasks/suspects.js').Verdict>} screen
 * @property {(member: Member) => Promise<'elsewhere' | 'alone' | 'beside-others'>} place Where a call of one job runs.
 * @property {(call: ChunkCall) => import('./delivery.js').Attempt} attempt
 * @property {(member: Member) => void} onEnd Called before the job is settled.
 * @property {(member: Member) => void} onSettled
 */

class Chunk {
  /** Slots know their deliveries by this. */
  id = Symbol('chunk');
  #members;
  #host;
  #isShuttingDown = false;
  #hasSucceeded = true;
  /** @type {Promise<unknown>[]} */
  #settlements = [];
  /** @type {Call | undefined} */
  #call;
  /** @type {Member[][]} The calls that have not begun. */
  #later = [];

  /**
   * @param {Member[]} members The gatherer may empty this list until `begin` resolves.
   * @param {Host} host
   */
  constructor(members, host) {
    this.#members = members;
    this.#host = host;
  }

  /** Never rejects. @param {(hasSucceeded: boolean) => void} freeSlot Learns whether no call has thrown. */
  async run(freeSlot) {
    if (this.#host.begin) {
      await this.#host.begin();
      await Promise.all(this.#members.map((member) => this.#inspect(member)));
    }
    // A crash also interrupts the calls that wait. In a fixed order, it would interrupt the same ones each time.
    this.#later = split(this.#members.filter(({ hasEnded }) => !hasEnded))
      .map((call) => ({ call, rank: call[0].isSuspect ? 1 : call[0].wasInCrash ? Math.random() : 0 }))
      .sort((a, b) => a.rank - b.rank)
      .map(({ call }) => call);
    if (this.#later.length > 1) this.#host.onWaitingCalls();
    for (let call; (call = this.#later.shift());) await this.#runCall(call);
    await Promise.all(this.#settlements);
    freeSlot(this.#hasSucceeded);
  }

  /** Whether a later call could run in another slot. A suspect must run alone, so it would gain nothing. */
  get hasWaitingCall() {
    return this.#later.length > 0 && !this.#later[0][0].isSuspect;
  }

  /** Gives up the jobs of one later call, for another slot. */
  takeWaitingCall() {
    const taken = new Set(this.#later.shift());
    this.#members = this.#members.filter((member) => !taken.has(member));
    return [...taken];
  }

  /** Asks the running call to end, and starts no other. @param {'shutdown'} reason */
  abort(reason) {
    this.#isShuttingDown = true;
    for (const { delivery } of this.#members) delivery.abort(reason);
  }

  /** Stops waiting for the running call, and gives all jobs back. @param {'shutdown'} reason */
  abandon(reason) {
    this.#call?.abandon(reason);
    this.#giveBack(this.#members.filter((member) => !this.#call?.members.includes(member)));
  }

  /** Lowers the size of the job's call, or ends the job if it is not to run now. @param {Member} member */
  async #inspect(member) {
    const { job } = member;
    try {
      refuseFailedBatch(job);
      const verdict = deliveryNumber(job) === 1 ? {} : await this.#host.screen(job);
      if (!(await this.#host.task.open(job))) return void this.#end(member, { failed: false, result: 'null' });
      // A crash counts no failure, so it halves the size by itself.
      if (verdict.crashes) member.size = Math.max(1, Math.floor(member.size / 2 ** verdict.crashes));
      if (verdict.isMarked || (verdict.isLastChance && job.failures > 0)) member.size = 1;
      Object.assign(member, {
        wasInCrash: Boolean(verdict.crashes),
        isSuspect: verdict.isSuspect && member.size === 1,
      });
    } catch (error) {
      this.#end(member, { failed: true, error });
    }
  }

  /** Resolves when the call has ended, or is hung. @param {Member[]} planned */
  async #runCall(planned) {
    const since = performance.now() - UNCONFIRMED;
    await Promise.all(planned.filter(({ fetchedAt }) => fetchedAt < since).map((each) => each.delivery.confirmLease()));
    for (const member of planned.filter(({ delivery }) => delivery.isLost))
      this.#end(member, { failed: true, error: member.job.signal.reason });
    const members = planned.filter(({ hasEnded }) => !hasEnded);
    try {
      const place = members.length === 1 && !this.#isShuttingDown ? await this.#host.place(members[0]) : undefined;
      if (place === 'elsewhere') return void this.#end(members[0], { failed: false, result: undefined });
      if (this.#isShuttingDown || members.length === 0) return this.#giveBack(members);
      const call = (this.#call = new Call(members, this.#host, (member, outcome) => this.#end(member, outcome)));
      const hasSucceeded = await call.run(place === 'alone');
      this.#hasSucceeded &&= hasSucceeded;
    } catch (error) {
      for (const member of members) this.#end(member, { failed: true, error });
    }
  }

  /** @param {Member[]} members */
  #giveBack(members) {
    for (const member of members.filter(({ hasEnded }) => !hasEnded)) {
      member.delivery.abort('shutdown');
      this.#end(member, { failed: true, error: new JobAborted('shutdown') });
    }
  }

  /**
   * @param {Member} member
   * @param {Outcome} outcome
   */
  #end(member, outcome) {
    if (member.hasEnded) return;
    member.hasEnded = true;
    this.#host.onEnd(member);
    const settled = member.delivery.settle(outcome).finally(() => this.#host.onSettled(member));
    this.#settlements.push(settled);
    return settled;
  }
}

/** One call of the task's function, with its time limit. */
class Call {
  #host;
  #end;
  #call;
  #running = new Running();
  #hasEnded = false;
  #isHung = false;
  /** @type {(hasSucceeded: boolean) => void} */
  #freeSlot = () => {};
  /** @type {unknown[]} */
  #settlements = [];
  #giveBackHung = () => (this.abandon('time-limit'), Promise.all(this.#settlements));

  /**
   * @param {Member[]} members
   * @param {Host} host
   * @param {(member: Member, outcome: Outcome) => Promise<unknown> | undefined} end
   */
  constructor(members, host, end) {
    this.members = members;
    this.#host = host;
    this.#end = end;
    this.#call = new ChunkCall(members.map(({ job }) => job));
  }

  /**
   * Resolves to whether the function has returned. It resolves early for a hung call, which needs no slot.
   *
   * @param {boolean} isAlone
   * @returns {Promise<boolean>}
   */
  run(isAlone) {
    return new Promise((resolve) => {
      this.#freeSlot = resolve;
      this.#attempt(isAlone).then(
        (result) => this.#finish({ failed: false, result }),
        (error) => this.#finish({ failed: true, error }),
      );
    });
  }

  /** @param {'time-limit' | 'shutdown'} reason */
  abort(reason) {
    for (const { delivery } of this.members) delivery.abort(reason);
  }

  /** @param {'time-limit' | 'shutdown'} reason */
  abandon(reason) {
    if (this.#hasEnded) return;
    this.abort(reason);
    this.#finish({ failed: true, error: new JobAborted(reason) });
  }

  /** The leases are kept until the code stops or the process ends. */
  onHung() {
    const { supervisor, showToHooks, report, hung } = this.#host.context;
    const [error, { job }] = [new JobAborted('time-limit'), this.members[0]];
    showToHooks(error, job);
    if (this.#hasEnded) return;
    this.#isHung = true;
    report(error, job);
    if (supervisor) for (const { id } of this.#call.jobs) supervisor.send({ type: 'hung', id });
    else hung.add(this.#giveBackHung);
    this.#freeSlot(false);
  }

  /** @param {boolean} isAlone */
  async #attempt(isAlone) {
    const [{ context }, [first, ...others]] = [this.#host, this.members];
    const attempt = this.#host.attempt(this.#call);
    if (isAlone) await context.supervisor?.send({ type: 'alone', id: first.job.id });
    if (attempt.timeLimit === undefined) this.#running.warnIfLong(first.job);
    else {
      await context.supervisor?.send({ type: 'call', ids: this.#call.jobs.map(({ id }) => id) });
      // A block of the event loop is judged by the limits of all jobs that may be its cause.
      for (const { delivery } of others) context.keeper.run(delivery, attempt.timeLimit, () => {});
    }
    if (this.#hasEnded) return undefined;
    const result = await this.#running.run(attempt, context, this, first.delivery).finally(() => this.#running.end());
    this.#call.jobs.forEach(throwIfCutShort);
    return result;
  }

  /** @param {Outcome} outcome */
  #finish(outcome) {
    if (this.#hasEnded) return;
    this.#hasEnded = true;
    this.#running.cancel();
    this.#host.context.hung.delete(this.#giveBackHung);
    const error = outcome.failed ? outcome.error : undefined;
    const text = outcome.failed && !(error instanceof TryAgain) ? failureText(error) : '';
    let isReported = this.#isHung;
    for (const [at, ending] of this.#call.endings(outcome).entries()) {
      if (ending.failed && (ending.isShared || (this.#isHung && ending.error === error))) {
        this.#settlements.push(this.#end(this.members[at], { ...ending, shared: { text, isReported } }));
        isReported = true;
      } else this.#settlements.push(this.#end(this.members[at], ending));
    }
    this.#freeSlot(!outcome.failed);
  }
}

module.exports = { Chunk };
