// Shares a worker's slots among its tasks, by the order in which a GETJOB lists them.
//
// docs/internals/workers.md has the rules, which all packages follow.

'use strict';

/** After a job that took longer than this, its task comes last for as long again, up to `LONGEST_REST`. */
const LONG_JOB = 100;
const LONGEST_REST = 5000;
/** For how long after its turn slots are kept for a task. */
const ACTIVE = 5000;

/**
 * @typedef {import('./entries.js').Entry} Entry
 * @typedef {import('./tasks/chunks.js').Chunking} Chunking
 * @typedef {{ running: number, turnAt: number }} Rank `turnAt` is when its last job has begun, or its rest ends.
 * @typedef {Rank & { kind: 'handler' | 'task' | 'partitioned', limit: number, chunking?: Chunking, wasPartition: boolean }} Share
 *   `limit` is its `concurrency`. After a job of a partition, its own queue is listed first.
 */

/** @type {(a: Rank, b: Rank) => number} */
const byRank = (a, b) => a.running - b.running || a.turnAt - b.turnAt || 0;

class Shares {
  /** @type {Map<string, Share>} */
  #all = new Map();
  #hasPartitions = false;
  /** When a chunk has last begun or ended. */
  #chunkAt = -Infinity;

  /**
   * @param {string} queue
   * @param {Share['kind']} kind
   * @param {number} [limit]
   * @param {Chunking} [chunking]
   */
  declare(queue, kind, limit = Infinity, chunking = undefined) {
    this.#all.set(queue, { kind, limit, chunking, running: 0, turnAt: -Infinity, wasPartition: false });
    this.#hasPartitions ||= kind === 'partitioned';
  }

  /** A name that is no valid text comes back changed, and so is unknown. @param {string} queue */
  of(queue) {
    if (!this.#all.has(queue)) this.declare(queue, 'handler');
    return /** @type {Share} */ (this.#all.get(queue));
  }

  /**
   * @param {string} task
   * @param {boolean} isPartition
   * @param {number} now
   */
  occupy(task, isPartition, now) {
    const share = this.of(task);
    share.running++;
    if (share.chunking) this.#chunkAt = now;
    share.wasPartition = isPartition;
    share.turnAt = Math.max(share.turnAt, now);
  }

  /**
   * @param {string} task
   * @param {number} beganAt
   */
  release(task, beganAt) {
    const [share, now] = [this.of(task), performance.now()];
    share.running--;
    if (share.chunking) this.#chunkAt = now;
    if (now - beganAt > LONG_JOB) share.turnAt = Math.max(share.turnAt, now + Math.min(now - beganAt, LONGEST_REST));
  }

  get hasActiveChunks() {
    return performance.now() - this.#chunkAt < ACTIVE;
  }

  /** Handlers keep their order and precede tasks, except the partitioned ones that have had less than they. @param {string[]} queues */
  order(queues) {
    const handlers = queues.filter((queue) => this.of(queue).kind === 'handler');
    const tasks = queues.filter((queue) => this.of(queue).kind !== 'handler');
    tasks.sort((a, b) => byRank(this.of(a), this.of(b)));
    if (!this.#hasPartitions) return handlers.concat(tasks);
    const shares = handlers.map((queue) => this.of(queue));
    const running = shares.reduce((sum, share) => sum + share.running, 0);
    const rank = { running, turnAt: Math.max(...shares.map(({ turnAt }) => turnAt)) };
    const ahead = tasks.filter((task) => this.of(task).kind === 'partitioned' && byRank(this.of(task), rank) < 0);
    return [...new Set([...ahead, ...handlers, ...tasks])];
  }

  /** @param {string[]} queues */
  entries(queues) {
    /** @type {Entry[]} */
    const entries = [];
    for (const queue of queues) {
      const { kind, chunking, wasPartition } = this.of(queue);
      entries.push(['QUEUE', queue, chunking]);
      if (kind === 'partitioned')
        entries.splice(wasPartition ? entries.length : -1, 0, ['PATTERN', `${queue}/*`, chunking]);
    }
    return entries;
  }

  /**
   * Whether another task holds as many slots as this one would with all the free ones.
   *
   * @param {string} task
   * @param {number} free
   */
  isOutnumbered(task, free) {
    const most = this.of(task).running + free;
    return this.#all.values().some(({ running }) => running >= most);
  }

  /** How many of the free slots are only for the tasks that `lack` some. @param {number} slots */
  kept(slots) {
    if (!this.#hasPartitions || slots === Infinity) return 0;
    const since = performance.now() - ACTIVE;
    const active = this.#all.keys().filter((task) => this.of(task).turnAt > since);
    return Math.max(0, ...active.map((task) => this.lack(task, slots)));
  }

  /**
   * How many more slots the task needs to have a tenth of all.
   *
   * @param {string} task
   * @param {number} slots
   */
  lack(task, slots) {
    const { limit, running } = this.of(task);
    return Math.max(0, Math.min(Math.floor(slots / 10), limit) - running);
  }
}

module.exports = { Shares };
