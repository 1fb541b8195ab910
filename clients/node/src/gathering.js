// Fills the chunks of a worker.
//
// The jobs that a fetch brings are *parked*, where they take no slot, and join those with the same queue and size. They
// get a slot once they fill a call, or the first has waited for `chunkWait`. The oldest go first, so fresh jobs never
// make more calls than fetches, which a shared limit counts.

'use strict';

const { STATE } = require('./internal.js');
const { warnOnce } = require('./options.js');
const { fitting } = require('./tasks/chunks.js');

/** How many jobs may be parked, unless a full chunk for each slot is more. Beyond that, chunks start early. */
const MOST_PARKED = 2000;
/** The longest time for which a chunk waits for the calls that hold the rest of its queue's `in-flight`. */
const LONGEST_HOLD = 30_000;
/** How long it waits after those calls, since the jobs that they have made room for may come in several replies. */
const AFTER_HOLD = 100;
/** The time between two checks of a task's `in-flight` for the warning. */
const POLICY_INTERVAL = 60_000;

/**
 * @typedef {object} Member A job of a chunked task. It has its own lease and outcome, and its chunk has the slot.
 * @property {import('./client.js').Job} job
 * @property {Buffer} body As it was fetched.
 * @property {import('./delivery.js').Delivery} delivery
 * @property {string} task
 * @property {import('./tasks/chunks.js').Chunking} chunking That of its task.
 * @property {number} fetchedAt
 * @property {number} startsAt When a chunk that begins with it starts, although that is not full.
 * @property {number} size The most jobs that its call may have.
 * @property {boolean} [isInCall]
 * @property {boolean} [isSuspect]
 * @property {boolean} [wasInCrash]
 * @property {boolean} [hasEnded]
 *
 * @typedef {object} Host What the gatherer needs of its worker.
 * @property {() => boolean} mayWait
 * @property {() => number} slots
 */

class Gatherer {
  #disque;
  #host;
  /** @type {Map<string, { members: Member[], dueAt: number }>} By key, with the oldest job first. */
  #parked = new Map();
  #parkedJobs = 0;
  /** No parked jobs are due before this time. */
  nextDue = Infinity;
  /** @type {Map<string, number>} By queue, how many jobs are in calls. */
  #calling = new Map();
  /** @type {Map<string, Member>} By queue, the first of the jobs that wait for the end of those calls. */
  #behindCalls = new Map();
  /** @type {Map<string, number>} By task. */
  #nextPolicyCheck = new Map();
  #mayReadPolicies = true;

  /**
   * @param {import('./client.js').Disque} disque
   * @param {Host} host
   */
  constructor(disque, host) {
    this.#disque = disque;
    this.#host = host;
  }

  get hasParked() {
    return this.#parked.size > 0;
  }

  /** @param {Member[]} fetched */
  park(fetched) {
    for (const [key, alike] of Map.groupBy(fetched, keyOf)) {
      const members = this.#membersOf(key).concat(alike);
      const [first] = members;
      if (this.#parkedJobs + alike.length > mostParked(this.#host.slots(), first.size))
        first.startsAt = first.fetchedAt;
      this.#store(key, members);
    }
  }

  /**
   * Returns the parked jobs that are to get a slot now. Pass them to `begin`.
   *
   * @param {(task: string) => boolean} hasRoom
   */
  takeDue(hasRoom) {
    const now = this.#host.mayWait() ? performance.now() : Infinity;
    if (now < this.nextDue) return undefined;
    const waiting = [...this.#parked.values()].sort((a, b) => a.dueAt - b.dueAt);
    this.nextDue = waiting[0]?.dueAt ?? Infinity;
    const { members } = waiting.find(({ members, dueAt }) => dueAt <= now && hasRoom(members[0].task)) ?? {};
    if (!members) return undefined;
    const [{ size, chunking }] = members;
    const count = fitting(costsOf(members), { size, cost: chunking.cost });
    this.#store(keyOf(members[0]), members.slice(count));
    return members.slice(0, count);
  }

  /** Returns all parked jobs, to give them back. */
  takeAll() {
    const all = [...this.#parked.values()].map(({ members }) => members);
    this.#parked.clear();
    this.#parkedJobs = 0;
    return all;
  }

  /** Resolves when the jobs are to run. If they are parked again, the list is empty by then. @param {Member[]} members */
  async begin(members) {
    const [first] = members;
    const { queue } = first.job;
    const inFlight = isFull(members) ? 0 : await this.#inFlight(first);
    const calling = this.#calling.get(queue) ?? 0;
    // Two short chunks that share the whole limit would take turns, and so stay short.
    const isLimited = calling > 0 && inFlight > 0 && inFlight <= Math.min(first.size, calling + members.length);
    if (isLimited && !this.#behindCalls.has(queue) && this.#host.mayWait()) {
      this.#behindCalls.set(queue, first);
      first.startsAt += LONGEST_HOLD;
      this.#store(keyOf(first), members.splice(0).concat(this.#membersOf(keyOf(first))));
    }
    for (const member of members) member.isInCall = true;
    count(this.#calling, queue, members.length);
  }

  /** @param {Member} member */
  settled({ isInCall, job: { queue } }) {
    if (!isInCall || count(this.#calling, queue, -1) > 0) return;
    const first = this.#behindCalls.get(queue);
    if (!first) return;
    this.#behindCalls.delete(queue);
    first.startsAt = Math.max(first.startsAt - LONGEST_HOLD, performance.now() + AFTER_HOLD);
    this.#store(keyOf(first), this.#membersOf(keyOf(first)));
  }

  /** @param {string} key */
  #membersOf(key) {
    return this.#parked.get(key)?.members ?? [];
  }

  /**
   * Replaces the parked jobs of a key.
   *
   * @param {string} key
   * @param {Member[]} members
   */
  #store(key, members) {
    this.#parkedJobs += members.length - this.#membersOf(key).length;
    if (members.length === 0) return void this.#parked.delete(key);
    const dueAt = isFull(members) ? members[0].fetchedAt : members[0].startsAt;
    this.#parked.set(key, { members, dueAt });
    this.nextDue = Math.min(this.nextDue, dueAt);
  }

  /**
   * Resolves to the limit of the job's queue, if that matters now, and otherwise to 0.
   *
   * @param {Member} first
   */
  async #inFlight({ task, job: { queue }, chunking: { size } }) {
    if (!this.#mayReadPolicies) return 0;
    if (!this.#calling.has(queue) && performance.now() < (this.#nextPolicyCheck.get(task) ?? 0)) return 0;
    this.#nextPolicyCheck.set(task, performance.now() + POLICY_INTERVAL);
    const policy = await this.#disque.policy(queue).catch((error) => {
      if (error?.code === 'NOPERM') this.#mayReadPolicies = false;
    });
    const limit = Number(policy?.inFlight) || 0;
    const text = `task ${task}: its chunks of ${size} never fill, since in-flight counts jobs, and is ${limit}`;
    if (limit > 0 && limit < size) warnOnce('DISQUE_MISLEADING_OPTION', text, `in-flight ${task}`);
    return limit;
  }
}

/** @type {(slots: number, size: number) => number} */
const mostParked = (slots, size) => Math.max(MOST_PARKED, slots * size);

/** @param {Member} member */
const keyOf = ({ job, size }) => `${size} ${job.queue}`;

/** @type {(members: Member[]) => number[]} */
const costsOf = (members) => members.map(({ job }) => job[STATE].cost);

/** The cost of the next job is not known, so it is taken to be that of the dearest. @param {Member[]} members */
function isFull(members) {
  const [{ size, chunking }] = members;
  if (members.length >= size || chunking.cost === Infinity) return members.length >= size;
  const costs = costsOf(members);
  return costs.reduce((sum, cost) => sum + cost, Math.max(...costs)) > chunking.cost;
}

/**
 * Changes a counter, and returns its value. The map has none that is 0.
 *
 * @param {Map<string, number>} counters
 * @param {string} key
 * @param {number} change
 */
function count(counters, key, change) {
  const value = (counters.get(key) ?? 0) + change;
  if (value > 0) counters.set(key, value);
  else counters.delete(key);
  return value;
}

/**
 * Divides jobs into calls. Those of one call have the same queue and the same size limit.
 *
 * @param {Member[]} members
 */
function split(members) {
  /** @type {Member[][]} */
  const calls = [];
  /** @type {Map<string, Member[]>} */
  const latest = new Map();
  for (const member of members) {
    const key = keyOf(member);
    let call = latest.get(key);
    if (!call || call.length === member.size) {
      calls.push((call = []));
      latest.set(key, call);
    }
    call.push(member);
  }
  return calls;
}

module.exports = { Gatherer, mostParked, split };
