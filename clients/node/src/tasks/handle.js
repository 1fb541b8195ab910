// One job of a task, as its producer sees it: its status, its result and its error. After a redrive, a handle stands for
// the new job.

'use strict';

const { Deadline } = require('../deadline.js');
const { JobFailed, NoResult, Refused, ResultExpired, TimedOut } = require('../errors.js');
const { deadLetterId, isJobId } = require('../ids.js');
const { CLUSTER } = require('../internal.js');
const { NO_RESULT, parseData } = require('../markers.js');
const { refuseUnknown, withCall } = require('../options.js');
const { fields, isOutage } = require('../replies.js');
const { atMost, sleep } = require('../timing.js');
const { hasEnded, laterIds, latestJob } = require('./latest-job.js');

/** The server keeps the first and the last four failed attempts of a job. */
const MAX_HISTORY = 5;

/**
 * @typedef {import('../index.d.ts').TaskStatus} TaskStatus
 * @typedef {Record<string, any>} Shown The reply to SHOW.
 * @typedef {Set<import('../connection.js').Address>} SilentNodes They have not answered a lookup, so later ones skip them.
 */

/** As for `Disque.wait`. */
const DEFAULT_WAIT = 30_000;
/** The time between two tries to wait for a job during an outage. */
const OUTAGE_PAUSE = 250;
/** How long the other nodes get to answer, once the usual one has. */
const OTHER_NODES = 1000;
/** While a node is silent, a search for redriven jobs ends when it has found nothing for so long. */
const SEARCH_IN_VAIN = 1500;
/** The priority in HELLO of a node that has failed or is leaving. */
const FAILED = 100;
/** A dead letter is added just after its job has ended, so a look for it may have to be repeated after these pauses. */
const DEAD_LETTER_PAUSES = [20, 200];

/** @type {Record<string, TaskStatus['state']>} By the reason for which a job has ended. Every other reason is a failure. */
const FINAL_STATES = {
  acknowledged: 'succeeded',
  distributed: 'succeeded',
  cancelled: 'cancelled',
  replaced: 'cancelled',
  expired: 'expired',
};

/** @param {import('./latest-job.js').Latest} latest */
const isCancelled = ({ reason = '' }) => FINAL_STATES[reason] === 'cancelled';

/** Whether the node only passes on an ACKJOB or a CANCEL of a job that it does not know. @param {Shown} shown */
const isPlaceholder = ({ state, queue }) => state === 'acked' && queue === null;

class TaskHandle {
  #disque;
  #enqueueTimeout;
  #isKept;

  /**
   * @param {import('../client.js').Disque} disque
   * @param {string} queue
   * @param {string} id
   * @param {{ timeout?: number | null, keep?: number | null }} [options] The task's `timeout` also limits the handle's calls.
   */
  constructor(disque, queue, id, { timeout, keep } = {}) {
    this.#enqueueTimeout = timeout;
    this.#isKept = keep === undefined || Number(keep) > 0;
    this.#disque = disque;
    this.id = id;
    this.queue = queue;
  }

  /** @param {{ timeout?: number, signal?: AbortSignal }} [options] */
  async result(options) {
    refuseUnknown(options, ['timeout', 'signal']);
    const timeout = Number(options?.timeout ?? DEFAULT_WAIT);
    const deadline = Deadline.ofTask(this.#enqueueTimeout, options?.signal, timeout);
    return this.#result(this.id, performance.now() + timeout, deadline);
  }

  /**
   * @param {string} id
   * @param {number} until
   * @param {Deadline} deadline
   * @returns {Promise<unknown>}
   */
  async #result(id, until, deadline) {
    const [{ state, reason, result }] = await this.#wait(id, until, deadline);
    // The queues of a topic have their own copies, each with its own result.
    if (reason === 'distributed') return null;
    if (reason === 'acknowledged') {
      if (result === undefined) {
        const found = await showAnywhere(this.#disque[CLUSTER], id, deadline).catch(() => undefined);
        const stored = String(found?.shown?.result);
        const why = stored.startsWith(NO_RESULT)
          ? `: ${stored.slice(NO_RESULT.length)}`
          : ', or was evicted at maxmemory';
        throw new NoResult(`job ${this.id} is done, but its result was not stored${why}`);
      }
      return parseData(String(result));
    }
    if (state === 'done' && reason !== 'dead') throw new JobFailed(this.id, reason);
    // A cluster needs most of a second to find that no node knows a job, and until then it calls the job open.
    if (state === 'open') {
      const { shown, hasAllAnswers } = await showAnywhere(this.#disque[CLUSTER], id, deadline).catch(() => ({
        shown: null,
        hasAllAnswers: false,
      }));
      if (shown || !hasAllAnswers) throw new TimedOut(`job ${this.id} has not ended yet`);
    }
    // An outage must not hide a failure that is already known.
    const { id: latest, letter } = await this.#afterEnd(id, Boolean(reason), deadline).catch((error) =>
      isOutage(error) && reason ? { id, letter: undefined } : Promise.reject(error),
    );
    if (latest !== id) return this.#result(latest, until, deadline);
    if (letter || reason) throw new JobFailed(this.id, 'dead', errorOf(letter));
    throw new ResultExpired(
      `no node remembers job ${this.id}; a result is stored for the task's keep time, unless it is evicted at maxmemory`,
    );
  }

  /**
   * @param {{ signal?: AbortSignal }} [options]
   * @returns {Promise<TaskStatus>}
   */
  async status(options) {
    const deadline = Deadline.ofTask(this.#enqueueTimeout, options?.signal);
    // An ID from a URL can be any text.
    if (!isJobId(this.id)) return { state: 'unknown', progress: null, attempt: 0, error: null };
    return this.#status(this.id, deadline);
  }

  /**
   * @param {string} id
   * @param {Deadline} deadline
   * @returns {Promise<TaskStatus>}
   */
  async #status(id, deadline) {
    const { shown } = await showAnywhere(
      this.#disque[CLUSTER],
      id,
      deadline,
      (job) => (hasEnded(job) && !isPlaceholder(job)) || job.state === 'queued' || job['in-flight'] === 1,
    );
    if (shown && !hasEnded(shown)) return openStatus(shown);
    const reason = shown?.ended;
    if (reason && reason !== 'dead')
      return { state: FINAL_STATES[reason] ?? 'failed', progress: null, attempt: 0, error: null };
    const { id: latest, letter } = await this.#afterEnd(id, Boolean(reason), deadline);
    if (latest !== id) return this.#status(latest, deadline);
    const attempt = Number(fields(letter?.['dead-letter'] ?? [])?.deliveries ?? 0);
    return { state: reason || letter ? 'failed' : 'unknown', progress: null, attempt, error: errorOf(letter) ?? null };
  }

  /** @param {{ signal?: AbortSignal, discard?: boolean }} [options] */
  async cancel(options) {
    const deadline = Deadline.ofTask(this.#enqueueTimeout, options?.signal);
    const latest = await this.#cancelLatest(deadline);
    if (isCancelled(latest)) return true;
    if (!(options?.discard && isJobId(this.id))) {
      const text = `job ${this.id} is not cancelled, since it has failed; { discard: true } deletes its dead letter`;
      if (latest.letter) process.emitWarning(text, { code: 'DISQUE_CANCEL_TOO_LATE' });
      return false;
    }
    // The dead letter may exist although this user cannot see it.
    if (await this.#sendCancel(deadLetterId(latest.id), deadline)) return true;
    if (!latest.letter) return false;
    // Either this node has no replica of the dead letter, or a redrive has just taken it.
    const again = await this.#cancelLatest(deadline);
    return again.id === latest.id || isCancelled(again);
  }

  /**
   * Cancels the job, or the latest one that redrives have made of it.
   *
   * @param {Deadline} deadline
   * @returns {Promise<import('./latest-job.js').Latest>}
   */
  async #cancelLatest(deadline) {
    const { id } = this;
    /** @type {SilentNodes} */
    const silent = new Set();
    // A job without `keep` leaves no outcome, so only a look beforehand shows that this call has ended it.
    // Other jobs get no look, since it lets later commands pass the CANCEL.
    const before = !this.#isKept && (await showIfPermitted(this.#disque[CLUSTER], id, deadline, silent)).shown;
    if (await this.#sendCancel(id, deadline)) return { id, reason: 'cancelled' };
    const { shown } = await showIfPermitted(this.#disque[CLUSTER], id, deadline, silent);
    // A node without a replica passes the command on, and counts nothing. `acked` does not say how a job has ended.
    if (shown && shown.state !== 'acked' && shown.ended !== 'dead') return { id, reason: shown.ended ?? 'cancelled' };
    const latest = await this.#latest(id, deadline, silent);
    if (before && !hasEnded(before) && !shown?.ended && latest.id === id && !latest.letter)
      return { id, reason: 'cancelled' };
    if (!latest.isUnfinished) return latest;
    await this.#sendCancel(latest.id, deadline);
    return { id: latest.id, reason: 'cancelled' };
  }

  /**
   * @param {string} id
   * @param {Deadline} deadline
   */
  #sendCancel(id, deadline) {
    return this.#disque[CLUSTER].send(['CANCEL', id], { repeatable: true, deadline });
  }

  /**
   * Waits for the end of the job. Rejects for an outage only if that outlasts the timeout.
   *
   * @param {string} id
   * @param {number} until
   * @param {Deadline} deadline
   */
  async #wait(id, until, deadline) {
    const { signal } = deadline;
    for (let left = Math.max(0, until - performance.now()); ; await sleep(OUTAGE_PAUSE, signal)) {
      try {
        return await this.#disque.wait(id, withCall({ timeout: left, signal }, { deadline }));
      } catch (error) {
        left = until - performance.now() - OUTAGE_PAUSE;
        if (!isOutage(error) || !(left > 0) || signal?.aborted) throw error;
      }
    }
  }

  /**
   * Finds what has become of a dead or unknown job: the ID of its latest redrive, or else its own ID and dead letter.
   *
   * @param {string} id
   * @param {boolean} isDead
   * @param {Deadline} deadline
   * @returns {Promise<{ id: string, letter?: Shown | null }>}
   */
  async #afterEnd(id, isDead, deadline) {
    if (!isDead) {
      const letter = await this.#deadLetter(id, deadline, []);
      if (letter && !hasEnded(letter)) return { id, letter };
      // Most unknown jobs are merely old, so one round of lookups rules out a redrive.
      const later = await Promise.all(
        laterIds(id).map((each) => showIfPermitted(this.#disque[CLUSTER], each, deadline)),
      );
      if (!later.some(({ shown }) => shown)) return { id, letter };
    }
    const latest = await this.#latest(id, deadline);
    if (latest.id !== id || latest.letter) return latest;
    return { id, letter: await this.#deadLetter(id, deadline, isDead ? DEAD_LETTER_PAUSES : []) };
  }

  /**
   * @param {string} id
   * @param {Deadline} deadline
   * @param {SilentNodes} [silent]
   */
  #latest(id, deadline, silent) {
    let [foundAt, isOver] = [performance.now(), false];
    return latestJob(id, async (each) => {
      if (isOver) return null;
      const { shown, hasAllAnswers } = await showIfPermitted(this.#disque[CLUSTER], each, deadline, silent);
      if (shown) foundAt = performance.now();
      // A redrive ends a dead letter as `moved`, so nothing follows one that was acknowledged or removed.
      const isLast = Boolean(shown?.ended) && !['dead', 'moved'].includes(shown?.ended);
      isOver = isLast || (!hasAllAnswers && performance.now() - foundAt > SEARCH_IN_VAIN);
      return shown;
    });
  }

  /**
   * @param {string} id
   * @param {Deadline} deadline
   * @param {number[]} pauses Before each further look.
   */
  async #deadLetter(id, deadline, pauses) {
    // A user who may not read the dead-letter queue still learns of the failure.
    const look = () =>
      showAnywhere(this.#disque[CLUSTER], deadLetterId(id), deadline).then(
        ({ shown }) => shown,
        () => void deadline.signal?.throwIfAborted(),
      );
    let letter = await look();
    for (const pause of pauses) letter ??= await sleep(pause).then(look);
    return letter;
  }
}

/**
 * @param {Shown | null | undefined} letter
 * @returns {string | undefined}
 */
function errorOf(letter) {
  if (!letter) return undefined;
  const isTimeout = fields(letter.history?.at(-1) ?? [])?.cause === 'timeout';
  return isTimeout ? 'ProcessDied: the lease of the last attempt expired' : letter['last-error'];
}

/**
 * @param {Shown} shown A job that has not ended.
 * @returns {TaskStatus}
 */
function openStatus(shown) {
  const isRunning = shown['in-flight'] === 1;
  /** @type {TaskStatus['state']} */
  let state = 'waiting';
  if (isRunning) state = 'running';
  else if (shown.prepared !== undefined) state = 'prepared';
  else if (shown.after !== undefined) state = 'delayed';
  else if (shown.state === 'active' && (shown.nacks > 0 || shown.history.length > 0)) state = 'retrying';
  else if (shown.state === 'active' && (shown.delay > 0 || shown['additional-deliveries'] > 0)) state = 'delayed';
  // The numbers in a history include snoozes, so they are used only once it may have dropped entries.
  const failures =
    shown.history.length < MAX_HISTORY ? shown.history.length : Number(fields(shown.history.at(-1))?.attempt);
  const attempt = failures + (isRunning ? 1 : 0);
  return { state, progress: shown.progress ?? null, attempt, error: shown['last-error'] ?? null };
}

/**
 * Asks the usual node for a job, and then all others, until an answer is conclusive. Only one node knows that a job is
 * queued or running; to the others it is `active`.
 *
 * @param {import('../cluster.js').Cluster} cluster
 * @param {string} id
 * @param {Deadline} deadline
 * @param {(shown: Shown) => boolean} [isConclusive]
 * @param {SilentNodes} [silent]
 * @returns {Promise<{ shown: Shown | null, hasAllAnswers: boolean }>}
 */
async function showAnywhere(cluster, id, deadline, isConclusive = (shown) => !isPlaceholder(shown), silent) {
  const words = ['SHOW', id, 'WORKER', 'HISTORY'];
  const { reply, node } = await cluster.exchange(() => words, { repeatable: true, deadline });
  let shown = fields(reply);
  const others = cluster.nodes(node).filter((other) => other !== node);
  let missing = others.length;
  const isOver = () => shown !== null && isConclusive(shown);
  if (!isOver()) {
    // A node that refuses is not silent. It may still show another job, as to a user who cannot read dead letters.
    const pending = new Set(others);
    const asked = new Promise((resolve) => {
      const answers = others.map(async (other) => {
        if (silent?.has(other)) return;
        const answer = fields(await cluster.sendTo(other, words).finally(() => pending.delete(other)));
        missing--;
        if (answer && !isOver() && !(shown && isPlaceholder(answer))) shown = answer;
        if (isOver()) resolve(undefined);
      });
      Promise.allSettled(answers).then(resolve);
    });
    await atMost(asked, OTHER_NODES, deadline.signal);
    deadline.signal?.throwIfAborted();
    if (!isOver()) for (const other of pending) silent?.add(other);
  }
  return { shown, hasAllAnswers: missing === 0 };
}

/**
 * Like `showAnywhere`. A job that this user may not read counts as unknown.
 *
 * @param {import('../cluster.js').Cluster} cluster
 * @param {string} id
 * @param {Deadline} deadline
 * @param {SilentNodes} [silent]
 */
async function showIfPermitted(cluster, id, deadline, silent) {
  try {
    return await showAnywhere(cluster, id, deadline, undefined, silent);
  } catch (error) {
    if (error instanceof Refused && ['NOPERM', 'ERR'].includes(error.code)) return { shown: null, hasAllAnswers: true };
    throw error;
  }
}

/**
 * Resolves to the jobs that some node shows as unfinished, or to all of them if a node that has not failed is silent.
 *
 * @param {import('../cluster.js').Cluster} cluster
 * @param {string[]} ids
 */
async function possiblyUnfinished(cluster, ids) {
  const failed = new Set(cluster.members.filter(({ priority }) => priority >= FAILED).map(({ id }) => id));
  const unfinished = new Set();
  const silent = new Set(cluster.nodes());
  const ask = async (/** @type {import('../connection.js').Address} */ node) => {
    const replies = await Promise.all(ids.map((id) => cluster.sendTo(node, ['SHOW', id])));
    for (const [at, shown] of replies.map(fields).entries()) if (shown && !hasEnded(shown)) unfinished.add(ids[at]);
    silent.delete(node);
  };
  await atMost(Promise.allSettled([...silent].map(ask)), OTHER_NODES);
  return [...silent].every(({ id }) => failed.has(id)) ? ids.filter((id) => unfinished.has(id)) : ids;
}

module.exports = { TaskHandle, possiblyUnfinished, showAnywhere, showIfPermitted };
