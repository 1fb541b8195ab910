// Decides which version of an application sets the schedules of a queue: the newest one that is running.
//
// A *version* is a hash of its declarations, and the later the cluster has first seen it, the newer it is. The owner keeps renewing a
// *record*, which is a delayed job in `QUEUE.schedules`. An older version takes over once that has stopped. Python uses the same record.

'use strict';

const { fields } = require('../replies.js');

/**
 * @typedef {import('../cluster.js').Cluster} Cluster
 * @typedef {{ id: string, age: number, owner: string, firstSeen: [version: string, time: number][] }} OwnerRecord `age` is in milliseconds.
 */

/** The version of a worker that declares nothing for the queue. It is the oldest, since it leaves no record of itself. */
const EMPTY = '';
const KEY = 'owner';
/** The seconds for which a record lasts. */
const RECORD_TTL = 7 * 86_400 + 1;
const RENEW_AFTER = 4000;
/** An owner whose record has not changed for this long is gone. */
const TAKE_OVER_AFTER = 30_000;
/** How many versions a record remembers. */
const VERSIONS = 20;
const SENDING = /** @type {const} */ ({ lane: 'pipeline', patience: 1000, repeatable: true });

/** One worker's knowledge of one queue. It outlasts a server that loses its data. */
class Ownership {
  /** @type {string | undefined} The version that was last seen to own the schedules. */
  owner;
  #cluster;
  #queue;
  /** @type {Map<string, number>} By version, in Unix milliseconds. */
  #firstSeen = new Map();
  /** @type {OwnerRecord | undefined} */
  #record;
  /** @type {number | undefined} */
  #unchangedSince;

  /**
   * @param {Cluster} cluster
   * @param {string} queue
   * @param {string} version
   */
  constructor(cluster, queue, version) {
    this.#cluster = cluster;
    this.#queue = `${queue}.schedules`;
    this.version = version;
  }

  get hasNewerOwner() {
    return this.owner !== undefined && this.#compare(this.owner, this.version) > 0;
  }

  get mayLead() {
    return !this.hasNewerOwner || performance.now() - (this.#unchangedSince ?? Infinity) >= TAKE_OVER_AFTER;
  }

  async read() {
    const record = parseRecord(await this.#cluster.send(['SHOW', 'KEY', this.#queue, KEY], SENDING));
    if (this.#unchangedSince === undefined) this.#unchangedSince = performance.now() - (record?.age ?? 0);
    else if (record?.id !== this.#record?.id) this.#unchangedSince = performance.now();
    this.#record = record;
    this.owner = record?.owner ?? this.owner;
    for (const [version, time] of record?.firstSeen ?? [])
      this.#firstSeen.set(version, Math.min(time, this.#firstSeen.get(version) ?? time));
    if (this.version === EMPTY || this.#firstSeen.has(this.version)) return;
    this.#firstSeen.set(this.version, Math.max(Date.now(), Math.max(0, ...this.#firstSeen.values()) + 1));
  }

  /** The owner could not renew its record either, so the wait for it begins again. */
  noteOutage() {
    if (this.#unchangedSince !== undefined) [this.#unchangedSince, this.#record] = [performance.now(), undefined];
  }

  /** Writes the record, unless another worker of this version just has. */
  async claim() {
    if (this.#record?.owner === this.version && this.#record.age < RENEW_AFTER) return;
    const oldest = [...this.#firstSeen.keys()].sort((a, b) => this.#compare(a, b)).slice(0, -VERSIONS);
    for (const version of oldest) if (version !== this.version) this.#firstSeen.delete(version);
    const body = JSON.stringify({ owner: this.version, first_seen: Object.fromEntries(this.#firstSeen) });
    await this.#cluster.send(
      [
        'ADDJOB',
        this.#queue,
        body,
        SENDING.patience,
        'DEDUP',
        KEY,
        'REPLACE',
        'DELAY',
        RECORD_TTL - 1,
        'TTL',
        RECORD_TTL,
      ],
      SENDING,
    );
    this.owner = this.version;
  }

  async release() {
    await this.#cluster.send(['CANCEL', 'KEY', this.#queue, KEY], SENDING);
    this.owner = undefined;
  }

  /**
   * @param {string} a
   * @param {string} b
   */
  #compare(a, b) {
    return (this.#firstSeen.get(a) ?? 0) - (this.#firstSeen.get(b) ?? 0) || Number(a > b) - Number(a < b);
  }
}

/**
 * @param {any} reply
 * @returns {OwnerRecord | undefined}
 */
function parseRecord(reply) {
  try {
    const { id, ttl, body } = fields(reply) ?? {};
    const { owner, first_seen: firstSeen } = JSON.parse(body);
    const entries = Object.entries(firstSeen).filter(([, time]) => Number.isFinite(time));
    return {
      id,
      age: 1000 * (RECORD_TTL - ttl),
      owner: String(owner),
      firstSeen: /** @type {[string, number][]} */ (entries),
    };
  } catch {
    // There is none, or it is some other job.
    return undefined;
  }
}

module.exports = { EMPTY, Ownership };
