// Fills the chunks of a worker.
//
// The worker's own fetches reserve a slot for each job. The jobs of one reply with the same queue and size then share one
// of those slots.
//
// The chunks for the same queue and size form a line. Only the first fetches, and it takes over the jobs of the others.
// So the jobs that the worker's own fetches bring meanwhile do not end up in small calls.

'use strict';

const { POLICIES } = require('./internal.js');
const { warnOnce } = require('./options.js');

/** The longest time for which a chunk's fetch blocks. In between, it notices a shutdown and the jobs behind it. */
const LONGEST_FETCH = 100;
/** How long the chunks of a task do not wait, after its partitions have run out of places. */
const HURRY = 2000;
/** How many gatherings of a task are remembered, to count its active partitions. */
const REMEMBERED = 2000;
/** The time between two checks of a task's `in-flight`. */
const POLICY_INTERVAL = 60_000;

/**
 * @typedef {object} Member A job of a chunked task. It has its own lease and outcome, and its chunk has the slot.
 * @property {import('./client.js').Job} job
 * @property {Buffer} body As it was fetched.
 * @property {import('./delivery.js').Delivery} delivery
 * @property {number} fetchedAt
 * @property {number} size The most jobs that its call may have.
 * @property {boolean} [isSuspect]
 * @property {boolean} [wasInCrash]
 * @property {boolean} [hasEnded]
 *
 * @typedef {{ members: Member[], queue: string, size: number, task?: string, wake?: () => void }} Gathering The jobs that one slot holds.
 * @typedef {(queue: string, count: number, wait: number) => Promise<Member[] | undefined>} FetchMore
 *   Resolves to nothing if the worker may fetch no more. Never rejects.
 */

class Gatherer {
  #disque;
  #fetchMore;
  /** @type {Map<string, Gathering[]>} */
  #lines = new Map();
  /** @type {Map<string, number>} By task. */
  #nextPolicyCheck = new Map();
  /** @type {Map<string, string[]>} By task, the queues of its latest gatherings. */
  #latest = new Map();
  /** @type {Map<string, number>} By task. */
  #hurryUntil = new Map();

  /**
   * @param {import('./client.js').Disque} disque
   * @param {FetchMore} fetchMore
   */
  constructor(disque, fetchMore) {
    this.#disque = disque;
    this.#fetchMore = fetchMore;
  }

  /** Puts the jobs of one fetch into as few gatherings as possible. Each must then be filled. @param {Member[]} fetched */
  open(fetched) {
    return split(fetched).map((members) => {
      /** @type {Gathering} */
      const gathering = { members, queue: members[0].job.queue, size: members[0].size };
      const key = keyOf(members[0]);
      this.#lines.set(key, [...(this.#lines.get(key) ?? []), gathering]);
      return gathering;
    });
  }

  /**
   * Makes the chunks of a task start early, if its partitions compete.
   *
   * Fewer partitions than places can each wait in one. If they started early, their small calls would keep all places
   * taken, and the chunks would never grow again.
   *
   * @param {string} task It has no free place.
   * @param {number} places How many it holds.
   */
  hurry(task, places) {
    const active = new Set(this.#latest.get(task)?.slice(-2 * Math.max(1, places)));
    for (const [first] of this.#lines.values()) if (first.task === task) active.add(first.queue);
    if (active.size >= Math.max(2, places)) this.#hurryUntil.set(task, performance.now() + HURRY);
  }

  /**
   * Resolves when it is full or due, or when an earlier one has taken its jobs.
   *
   * @param {Gathering} gathering
   * @param {string} task
   * @param {import('./tasks/chunks.js').Chunking} chunking
   */
  async fill(gathering, task, chunking) {
    const { members, queue, size } = gathering;
    const key = `${size} ${queue}`;
    const latest = this.#latest.get(task) ?? [];
    if (latest.push(queue) > REMEMBERED) latest.shift();
    this.#latest.set(task, latest);
    gathering.task = task;
    if (members.length > 0 && this.#lines.get(key)?.[0] !== gathering)
      await new Promise((wake) => (gathering.wake = () => wake(undefined)));
    if (members.length === 0) return;
    const due = members[0].fetchedAt + chunking.wait;
    // It fetches once even if it is due, or a backlog would not fill it.
    for (let isDue = false; this.#takeFromLine(key) < size && !isDue;) {
      const isHurried = performance.now() < (this.#hurryUntil.get(task) ?? 0);
      const wait = isHurried ? 0 : Math.min(Math.max(0, Math.ceil(due - performance.now())), LONGEST_FETCH);
      const fetched = await this.#fetchMore(queue, size - members.length, wait);
      members.push(...(fetched ?? []));
      isDue = !fetched || (isHurried && fetched.length === 0) || performance.now() >= due;
    }
    const line = this.#lines.get(key) ?? [];
    line.shift();
    if (line.length > 0) line[0].wake?.();
    else this.#lines.delete(key);
    if (members.length < size) await this.#checkInFlight(task, queue, chunking.size);
  }

  /** Moves jobs to the first gathering of a line, and returns how many it then has. @param {string} key */
  #takeFromLine(key) {
    const line = /** @type {Gathering[]} */ (this.#lines.get(key));
    const [{ members, size }] = line;
    while (line.length > 1 && members.length < size) {
      members.push(...line[1].members.splice(0, size - members.length));
      if (line[1].members.length === 0) line.splice(1, 1)[0].wake?.();
    }
    return members.length;
  }

  /**
   * @param {string} task
   * @param {string} queue
   * @param {number} size
   */
  async #checkInFlight(task, queue, size) {
    if (performance.now() < (this.#nextPolicyCheck.get(task) ?? 0)) return;
    this.#nextPolicyCheck.set(task, performance.now() + POLICY_INTERVAL);
    const policy = await this.#disque[POLICIES].of(queue).catch(() => undefined);
    const limit = Number(policy?.['in-flight'] ?? 0);
    if (limit === 0 || limit >= size) return;
    const text = `task ${task}: its chunks of ${size} never fill, since in-flight counts jobs, and is ${limit}`;
    warnOnce('DISQUE_MISLEADING_OPTION', text, `in-flight ${task}`);
  }
}

/** @param {Member} member */
const keyOf = ({ job, size }) => `${size} ${job.queue}`;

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

module.exports = { Gatherer, split };
