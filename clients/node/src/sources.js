// Shares the slots of a worker with partitioned tasks among its GETJOBs.
//
// A GETJOB takes either names or one pattern, and reserves its slots while it blocks. So the queues are split into
// sources, each with at most one open fetch, which take turns while slots are scarce:
//
// - A shared limit is scarce for `WAIT` after a fetch has reserved its last place.
// - A fetch for one job blocks for `WAIT` if none of its limits is scarce. Any other blocks only for a turn.
// - After a fetch, a source rests, unless it has found a job waiting. It is due again when that rest has ended.
// - Of the due sources, the one with the fewest running jobs gets the next free slot. Among equals, it is the one that
//   has used the least slot time.
// - A source that has shown no backlog and is not due comes last. It takes no scarce place while another source is
//   fetching from a backlog.

'use strict';

/** How long an idle worker waits at most until it notices that it is to stop. */
const WAIT = 1000;
/** How long a fetch blocks while sources take turns: if the worker has jobs, and if it is idle. */
const BUSY_TURN = 50;
const IDLE_TURN = 250;
/** A source's next turn is due after so many times as long as its last fetch has blocked, up to `BUSY_TURN`. */
const REST = 9;
/** How long a source counts as active after its last job. */
const ACTIVE = 5000;
/** A fetch that gets a job within this time has found it waiting, and is followed by no rest. */
const PROMPT = BUSY_TURN / 2;
/** The most slot time that a source must make up for, so that one long job does not hold it back for long. */
const LONGEST_LEAD = 5000;
/** How many jobs are fetched at a time at most. */
const BATCH = 100;

/**
 * @typedef {string | null} Limit The task whose `concurrency` it is, or null for the worker's slots.
 *
 * @typedef {object} Source The partitions of one task, or all named queues that have the same limits.
 * @property {string[]} queues
 * @property {Limit[]} limits
 * @property {boolean} isPattern
 * @property {number} batch How many jobs it asks for next. It doubles with each fetch that gets all it has asked for.
 * @property {number} places The most of its jobs that can run at once.
 * @property {number} due
 * @property {number} activeUntil
 * @property {number} running The slots that its jobs take now.
 * @property {number} used Its virtual time, as in start-time fair queuing: how long its jobs have taken slots.
 * @property {Record<string, { running: number, used: number }>} shares The same two figures for each of its queues.
 * @property {number} clock The virtual time of its tasks. No task is behind it, so none saves up time while it has no jobs.
 * @property {Turn} [open]
 *
 * @typedef {{ source: Source, count: number, wait: number, beganAt: number }} Turn A fetch, which blocks for `wait`.
 */

class Sources {
  /** @type {Source[]} */
  #all;
  #placesOf;
  /** @type {Map<Limit, number>} Only for the limits that several sources share. */
  #scarceUntil = new Map();
  #busyUntil = -Infinity;

  /**
   * @param {string[]} queues
   * @param {string[]} partitioned
   * @param {(queue: string) => number} placesOf How many more jobs of a task may run. Infinite without a `concurrency`.
   * @param {number} slots
   */
  constructor(queues, partitioned, placesOf, slots) {
    const isLimited = (/** @type {string} */ queue) => placesOf(queue) < Infinity;
    /** @type {(queues: string[], isPattern: boolean) => Source} */
    const source = (queues, isPattern) => {
      const [limits, places] = [[null, ...queues.filter(isLimited)], Math.min(slots, ...queues.map(placesOf))];
      return {
        queues,
        limits,
        isPattern,
        places,
        batch: 1,
        due: -Infinity,
        activeUntil: -Infinity,
        running: 0,
        used: 0,
        shares: Object.fromEntries(queues.map((queue) => [queue, { running: 0, used: 0 }])),
        clock: 0,
      };
    };
    const named = [queues.filter((queue) => !isLimited(queue)), ...queues.filter(isLimited).map((queue) => [queue])];
    this.#all = [
      ...named.filter((names) => names.length > 0).map((names) => source(names, false)),
      ...partitioned.map((task) => source([task], true)),
    ];
    this.#placesOf = placesOf;
    for (const limit of [null, ...partitioned.filter(isLimited)]) this.#scarceUntil.set(limit, -Infinity);
  }

  /**
   * Opens the next fetch, if there is to be one now.
   *
   * @param {number} free How many more jobs the worker can start, including those that are reserved.
   * @param {number} now
   * @returns {Turn | undefined}
   */
  begin(free, now) {
    const room = (/** @type {Limit} */ limit) => this.#room(limit, free);
    if (room(null) < 1) return undefined;
    const ready = this.#all
      .filter(({ open, limits }) => !open && limits.every((limit) => room(limit) > 0))
      .map((source) => {
        const rest = this.#restLeft(source, now);
        return { source, rest, isResting: source.batch === 1 && rest > 0 };
      })
      .sort((a, b) => Number(a.isResting) - Number(b.isResting) || a.rest - b.rest || byShare(a.source, b.source));
    for (const { source, isResting } of ready) {
      const rival = ready.find((other) => other.source !== source && other.source.batch > 1)?.source;
      const share = rival ? Math.max(1, Math.ceil((room(null) + rival.running - source.running) / 2)) : Infinity;
      const count = Math.min(source.batch, share, ...source.limits.map(room));
      const exhausted = source.limits.filter((limit) => this.#scarceUntil.has(limit) && room(limit) === count);
      const scarce = source.limits.filter(
        (each) => exhausted.includes(each) || now < (this.#scarceUntil.get(each) ?? 0),
      );
      const isRival = (/** @type {Source} */ other) => other.limits.some((limit) => scarce.includes(limit));
      if (isResting && this.#all.some((other) => isFetchingBacklog(other) && isRival(other))) continue;
      const isBusy = now < this.#busyUntil || this.#all.some(({ batch }) => batch > 1);
      const turn = isBusy ? BUSY_TURN : IDLE_TURN;
      for (const limit of exhausted) this.#scarceUntil.set(limit, now + WAIT);
      return (source.open = { source, count, wait: count === 1 && scarce.length === 0 ? WAIT : turn, beganAt: now });
    }
    return undefined;
  }

  /**
   * @param {Turn} turn
   * @param {{ asked: number, got: number }} jobs A fetch for handlers may ask for fewer jobs than it has reserved.
   * @param {number} now
   */
  end({ source, beganAt }, { asked, got }, now) {
    source.open = undefined;
    source.batch = got > 0 && got >= asked ? Math.min(2 * source.batch, BATCH) : 1;
    const waited = Math.min(now - beganAt, BUSY_TURN);
    if (got > 0) [this.#busyUntil, source.activeUntil] = [now + WAIT, now + ACTIVE];
    const latest = Math.max(...this.#all.map(({ used }) => used));
    // A source saves up no time while it has no jobs.
    source.used = got > 0 ? source.used + waited : latest;
    let rest = got > 0 && waited < PROMPT ? 0 : this.#rest(source, now) * waited;
    // It pays with its credit, or one slow fetch would end its turn.
    if (source.used + rest < latest) [source.used, rest] = [source.used + rest, 0];
    source.due = now + rest;
  }

  /**
   * Gives a slot to a job of the source. Returns the function that releases it.
   *
   * @param {Source} source
   * @param {string} task
   * @param {number} since
   */
  occupy(source, task, since) {
    // A name that is no valid text comes back changed. Only a handler can have one, and its share is not read.
    const share = source.shares[task] ?? { running: 0, used: 0 };
    source.running++;
    share.running++;
    share.used = source.clock = Math.max(share.used, source.clock);
    return (/** @type {number} */ now) => {
      share.running--;
      share.used += Math.min(now - since, LONGEST_LEAD);
      source.running--;
      source.used += now - since;
      for (const each of this.#all) each.used = Math.max(each.used, source.used - LONGEST_LEAD);
    };
  }

  /**
   * Whether a job of the task could start in a place that no fetch has reserved.
   *
   * @param {string} task
   * @param {number} free As for `begin`.
   */
  hasRoom(task, free) {
    return this.#room(null, free) > 0 && this.#room(task, free) > 0;
  }

  /** @param {string} task */
  placesHeld(task) {
    return this.#all.reduce((sum, { shares }) => sum + (shares[task]?.running ?? 0), 0);
  }

  /**
   * @param {Limit} limit
   * @param {number} free
   */
  #room(limit, free) {
    return this.#all.reduce(
      (left, { open, limits }) => (open && limits.includes(limit) ? left - open.count : left),
      limit === null ? free : this.#placesOf(limit),
    );
  }

  /**
   * Active sources keep a tenth of the places even while all of them rest, or a long job would take those.
   *
   * @param {Source} source
   * @param {number} now
   */
  #restLeft(source, now) {
    if (now >= source.due) return 0;
    const waiting = this.#all.filter(({ open, activeUntil }) => open && now < activeUntil).length;
    return now < source.activeUntil && waiting < Math.floor(source.places / (REST + 1)) ? 0 : source.due - now;
  }

  /**
   * A rate allows no burst, so what a queue misses during a rest is lost.
   * Therefore the active sources rest only as much as keeps their waiting within a tenth of the places.
   *
   * @param {Source} source
   * @param {number} now
   */
  #rest(source, now) {
    if (now >= source.activeUntil) return REST;
    const rivals = this.#all.filter((each) => each !== source && each.batch <= 2 && now < each.activeUntil).length;
    return Math.min(Math.max(((REST + 1) * (rivals + 1)) / source.places - 1, 0), REST);
  }
}

/** @type {(a: Source, b: Source) => number} */
const byShare = (a, b) => a.running - b.running || a.used - b.used || a.due - b.due || 0;

/**
 * Orders the tasks of a fetch, so that one with quick jobs need not alternate with one with long jobs.
 *
 * @type {(source: Source) => (a: string, b: string) => number}
 */
const byTaskShare =
  ({ shares, clock }) =>
  (a, b) =>
    shares[a].running - shares[b].running || Math.max(shares[a].used, clock) - Math.max(shares[b].used, clock);

/** @param {Source} source */
const isFetchingBacklog = ({ batch, open }) => batch > 2 && open !== undefined && open.wait < WAIT;

module.exports = { BATCH, WAIT, Sources, byTaskShare };
