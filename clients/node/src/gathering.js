// Fills the chunks of a worker.
//
// The worker's own fetches reserve a slot for each job. The jobs of one reply with the same queue and size share one of
// those slots, where they form a *gathering*. That takes over the jobs that have waited for it, and fetches those that
// the server has ready. If it is then neither full nor due, its jobs are *parked*, and the slot is free again. Parked
// jobs join the next gathering, or get a slot of their own when they are due.

'use strict';

const { POLICIES } = require('./internal.js');
const { warnOnce } = require('./options.js');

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
 * @property {number} fetchedAt
 * @property {number} startsAt When a chunk that begins with it starts, although that is not full.
 * @property {number} size The most jobs that its call may have.
 * @property {boolean} [isInCall]
 * @property {boolean} [isSuspect]
 * @property {boolean} [wasInCrash]
 * @property {boolean} [hasEnded]
 *
 * @typedef {{ members: Member[], key: string, queue: string, size: number }} Gathering Its jobs are oldest first.
 *
 * @typedef {object} Host What the gatherer needs of its worker.
 * @property {(queue: string, count: number) => Promise<Member[] | undefined>} fetchMore
 *   Does not block. Resolves to nothing if the worker may fetch no more. Never rejects.
 * @property {() => boolean} mayWait
 * @property {() => number} slots
 */

class Gatherer {
  #disque;
  #host;
  /** @type {Map<string, Gathering>} By key. */
  #parked = new Map();
  #parkedJobs = 0;
  /** No parked jobs are due before this time. */
  nextDue = Infinity;
  /** @type {Map<string, number>} By key, how many gatherings have a slot. */
  #filling = new Map();
  /** @type {Map<string, number>} By queue, how many jobs are in calls. */
  #calling = new Map();
  /** @type {Map<string, Member>} By queue, the first of the jobs that wait for the end of those calls. */
  #behindCalls = new Map();
  /** @type {Map<string, number>} By task. */
  #nextPolicyCheck = new Map();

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

  /** Puts the jobs of one fetch into as few gatherings as possible. Each must then be filled. @param {Member[]} fetched */
  open(fetched) {
    return split(fetched).map((members) => {
      const [key, { job, size }] = [keyOf(members[0]), members[0]];
      count(this.#filling, key, 1);
      return { members, key, queue: job.queue, size };
    });
  }

  /**
   * Returns parked jobs that are to get a slot now. They must then be filled.
   *
   * @param {(task: string) => boolean} hasRoom
   */
  takeDue(hasRoom) {
    const now = this.#host.mayWait() ? performance.now() : Infinity;
    if (now < this.nextDue) return undefined;
    const waiting = [...this.#parked.values()].filter(({ key }) => !this.#filling.has(key));
    waiting.sort((a, b) => a.members[0].startsAt - b.members[0].startsAt);
    this.nextDue = waiting[0]?.members[0].startsAt ?? Infinity;
    const due = waiting.find(({ members: [first] }) => first.startsAt <= now && hasRoom(first.task));
    if (due) count(this.#filling, due.key, 1);
    return due && { ...due, members: this.#unpark(due.key, due.size) };
  }

  /** Returns all parked jobs, to give them back. */
  takeAll() {
    return [...this.#parked.values()].map(({ key, size }) => this.#unpark(key, size));
  }

  /**
   * Resolves when its jobs are to run, or are parked.
   *
   * @param {Gathering} gathering
   * @param {import('./tasks/chunks.js').Chunking} chunking
   */
  async fill(gathering, chunking) {
    const { members, key, queue, size } = gathering;
    let mayWait = true;
    // It fetches once even if it is due, or a backlog would not fill it.
    while (this.#joinParked(gathering) < size) {
      const fetched = await this.#host.fetchMore(queue, size - members.length);
      members.push(...(fetched ?? []));
      mayWait = fetched !== undefined;
      if (!fetched?.length || members[0].startsAt <= performance.now()) break;
    }
    const limit = members.length < size ? await this.#inFlight(members[0], chunking.size) : 0;
    this.#joinParked(gathering);
    count(this.#filling, key, -1);
    if (mayWait) this.#park(gathering, limit);
    this.nextDue = Math.min(this.nextDue, this.#parked.get(key)?.members[0].startsAt ?? Infinity);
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
    this.nextDue = Math.min(this.nextDue, first.startsAt);
  }

  /** Returns how many jobs it then has. @param {Gathering} gathering */
  #joinParked({ members, key, size }) {
    members.unshift(...this.#unpark(key, size - members.length));
    return members.sort((a, b) => a.fetchedAt - b.fetchedAt).length;
  }

  /**
   * @param {string} key
   * @param {number} most
   */
  #unpark(key, most) {
    const members = this.#parked.get(key)?.members ?? [];
    if (members.length <= most) this.#parked.delete(key);
    this.#parkedJobs -= Math.min(members.length, most);
    return members.splice(0, most);
  }

  /**
   * Takes its jobs, unless they are to run now.
   *
   * @param {Gathering} gathering
   * @param {number} inFlight
   */
  #park(gathering, inFlight) {
    const { members, key, queue, size } = gathering;
    if (members.length >= size || !this.#host.mayWait()) return;
    const [[first], calling] = [members, this.#calling.get(queue) ?? 0];
    // Two short chunks that share the whole limit would take turns, and so stay short.
    const isLimited = calling > 0 && inFlight > 0 && inFlight <= Math.min(size, calling + members.length);
    if (isLimited && !this.#behindCalls.has(queue)) {
      this.#behindCalls.set(queue, first);
      first.startsAt += LONGEST_HOLD;
    }
    // Another gathering that is filling takes them over.
    const isDue = first.startsAt <= performance.now() && !this.#filling.has(key);
    if (isDue || this.#parkedJobs + members.length > mostParked(this.#host.slots(), size)) return;
    this.#parkedJobs += members.length;
    this.#parked.set(key, { ...gathering, members: members.splice(0) });
  }

  /**
   * Resolves to the limit of the job's queue, if that matters now, and otherwise to 0.
   *
   * @param {Member} first
   * @param {number} size
   */
  async #inFlight({ task, job: { queue } }, size) {
    if (!this.#calling.has(queue) && performance.now() < (this.#nextPolicyCheck.get(task) ?? 0)) return 0;
    this.#nextPolicyCheck.set(task, performance.now() + POLICY_INTERVAL);
    const policy = await this.#disque[POLICIES].of(queue).catch(() => undefined);
    const limit = Number(policy?.['in-flight'] ?? 0);
    const text = `task ${task}: its chunks of ${size} never fill, since in-flight counts jobs, and is ${limit}`;
    if (limit > 0 && limit < size) warnOnce('DISQUE_MISLEADING_OPTION', text, `in-flight ${task}`);
    return limit;
  }
}

/** @type {(slots: number, size: number) => number} */
const mostParked = (slots, size) => Math.max(MOST_PARKED, slots * size);

/** @param {Member} member */
const keyOf = ({ job, size }) => `${size} ${job.queue}`;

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
