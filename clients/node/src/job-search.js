// Only for servers up to 0.11.0, which lack SHOW … GLOBAL: asks every node for a job, and computes the IDs of its dead letters
// and redrives. job-lookup.js is the only caller. Each export stands in for the one with the same name there.

'use strict';

const { Refused } = require('./errors.js');
const { deadLetterId, movedId } = require('./ids.js');
const { fields, hasEnded, isRuledOut } = require('./replies.js');
const { atMost, sleep } = require('./timing.js');

/**
 * @typedef {import('./cluster.js').Cluster} Cluster
 * @typedef {import('./deadline.js').Deadline} Deadline
 * @typedef {Record<string, any>} Shown The reply to SHOW.
 * @typedef {Set<import('./connection.js').Address>} SilentNodes They have not answered a lookup, so later ones skip them.
 * @typedef {{ id: string, letter?: Shown | null }} Latest The latest redrive of a job, or that job, and its dead letter.
 */

/** The server keeps the first and the last four failed attempts of a job. */
const MAX_HISTORY = 5;
/** The search stops after this many redrives in a row of which no node knows. */
const MAX_UNKNOWN_REDRIVES = 3;
/** How long the other nodes get to answer, once the usual one has. */
const OTHER_NODES = 1000;
/** While a node is silent, a search for redriven jobs ends when it has found nothing for so long. */
const SEARCH_IN_VAIN = 1500;
/** The priority in HELLO of a node that has failed or is leaving. */
const FAILED = 100;
/** A dead letter is added just after its job has ended, so a look for it may have to be repeated after these pauses. */
const DEAD_LETTER_PAUSES = [20, 200];

/** Whether the node only passes on an ACKJOB or a CANCEL of a job that it does not know. @param {Shown} shown */
const isPlaceholder = ({ state, queue }) => state === 'acked' && queue === null;

/** @param {Shown} job */
const knowsState = (job) => (hasEnded(job) && !isPlaceholder(job)) || job.state === 'queued' || job['in-flight'] === 1;

/**
 * Builds the fields of SHOW … GLOBAL FOLLOW that the package reads.
 *
 * @param {Cluster} cluster
 * @param {string} id
 * @param {Deadline} deadline
 * @param {boolean} needsState
 * @param {SilentNodes} [silent]
 * @returns {Promise<Shown | null>}
 */
async function latest(cluster, id, deadline, needsState, silent = new Set()) {
  const { shown } = await (needsState
    ? showAnywhere(cluster, id, deadline, knowsState, silent)
    : showIfPermitted(cluster, id, deadline, silent));
  if (shown && !hasEnded(shown)) return { ...shown, id, ...openStatus(shown) };
  // `acked` does not say how a job has ended.
  const ended = shown?.ended ? { ...shown, id } : null;
  if (ended && shown?.ended !== 'dead') return ended;
  const { id: later, letter } = await afterEnd(cluster, id, Boolean(ended), deadline, silent);
  if (later !== id) return latest(cluster, later, deadline, needsState, silent);
  const attempt = Number(fields(letter?.['dead-letter'] ?? [])?.deliveries ?? 0);
  return letter && !hasEnded(letter) ? { id, state: 'done', ended: 'dead', attempt, letter } : ended;
}

/** @param {Shown} shown A job that has not ended. */
function openStatus(shown) {
  const isRunning = shown['in-flight'] === 1;
  let status = 'waiting';
  if (isRunning) status = 'running';
  else if (shown.prepared !== undefined) status = 'prepared';
  else if (shown.after !== undefined) status = 'delayed';
  else if (shown.state === 'active' && (shown.nacks > 0 || shown.history.length > 0)) status = 'retrying';
  else if (shown.state === 'active' && (shown.delay > 0 || shown['additional-deliveries'] > 0)) status = 'delayed';
  // The numbers in a history include snoozes, so they are used only once it may have dropped entries.
  const failures =
    shown.history.length < MAX_HISTORY ? shown.history.length : Number(fields(shown.history.at(-1))?.attempt);
  return { status, attempt: failures + (isRunning ? 1 : 0) };
}

/**
 * Finds what has become of a dead or unknown job.
 *
 * @param {Cluster} cluster
 * @param {string} id
 * @param {boolean} isDead
 * @param {Deadline} deadline
 * @param {SilentNodes} silent
 * @returns {Promise<Latest>}
 */
async function afterEnd(cluster, id, isDead, deadline, silent) {
  // A user who may not read the dead-letter queue still learns of the failure.
  const findLetter = () =>
    showAnywhere(cluster, deadLetterId(id), deadline, undefined, silent).then(
      ({ shown }) => shown,
      () => void deadline.signal?.throwIfAborted(),
    );
  if (!isDead) {
    const letter = await findLetter();
    if (letter && !hasEnded(letter)) return { id, letter };
    // Most unknown jobs are merely old, so one round of lookups rules out a redrive.
    const later = await Promise.all(laterIds(id).map((each) => showIfPermitted(cluster, each, deadline, silent)));
    if (!later.some(({ shown }) => shown)) return { id };
  }
  let [foundAt, isOver] = [performance.now(), false];
  const found = await walkRedrives(id, async (each) => {
    if (isOver) return null;
    const { shown, hasAllAnswers } = await showIfPermitted(cluster, each, deadline, silent);
    if (shown) foundAt = performance.now();
    // A redrive ends a dead letter as `moved`, so nothing follows one that was acknowledged or removed.
    const isLast = Boolean(shown?.ended) && !['dead', 'moved'].includes(shown?.ended);
    isOver = isLast || (!hasAllAnswers && performance.now() - foundAt > SEARCH_IN_VAIN);
    return shown;
  });
  if (found.id !== id || found.letter) return found;
  let letter = await findLetter();
  for (const pause of isDead ? DEAD_LETTER_PAUSES : []) letter ??= await sleep(pause).then(findLetter);
  return { id, letter };
}

/**
 * @param {string} first A job that is dead or unknown.
 * @param {(id: string) => Promise<Shown | null>} find
 * @returns {Promise<Latest>}
 */
async function walkRedrives(first, find) {
  let known = first;
  for (let id = first, unknown = 0; unknown < MAX_UNKNOWN_REDRIVES;) {
    const letter = await find(deadLetterId(id));
    if (letter && !hasEnded(letter)) return { id, letter };
    id = movedId(deadLetterId(id));
    const shown = await find(id);
    if (!shown?.redriven) {
      unknown++;
      continue;
    }
    [known, unknown] = [id, 0];
    if (shown.ended !== 'dead') break;
  }
  return { id: known };
}

/**
 * Returns the IDs that `walkRedrives` tries after the dead letter of `id`, if it finds nothing.
 *
 * @param {string} id
 */
function laterIds(id) {
  const ids = [movedId(deadLetterId(id))];
  for (let count = 1; count < MAX_UNKNOWN_REDRIVES; count++) {
    const letter = deadLetterId(ids[ids.length - 1]);
    ids.push(letter, movedId(letter));
  }
  return ids;
}

/**
 * Asks the usual node for a job, and then all others, until an answer is conclusive. Only one node knows that a job is
 * queued or running; to the others it is `active`.
 *
 * @param {Cluster} cluster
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
 * @param {Cluster} cluster
 * @param {string} id
 * @param {Deadline} deadline
 * @param {SilentNodes} [silent]
 */
async function showIfPermitted(cluster, id, deadline, silent) {
  try {
    return await showAnywhere(cluster, id, deadline, undefined, silent);
  } catch (error) {
    if (isRuledOut(error)) return { shown: null, hasAllAnswers: true };
    throw error;
  }
}

/**
 * Resolves to the jobs that some node shows as unfinished, or to all of them if a node that has not failed is silent.
 *
 * @param {Cluster} cluster
 * @param {string[]} ids
 */
async function possiblyUnfinished(cluster, ids) {
  const failed = new Set(cluster.members.filter(({ priority }) => priority >= FAILED).map(({ id }) => id));
  const unfinished = new Set();
  const silent = new Set(cluster.nodes());
  const ask = async (/** @type {import('./connection.js').Address} */ node) => {
    const replies = await Promise.all(ids.map((id) => cluster.sendTo(node, ['SHOW', id])));
    for (const [at, shown] of replies.map(fields).entries()) if (shown && !hasEnded(shown)) unfinished.add(ids[at]);
    silent.delete(node);
  };
  await atMost(Promise.allSettled([...silent].map(ask)), OTHER_NODES);
  return [...silent].every(({ id }) => failed.has(id)) ? ids.filter((id) => unfinished.has(id)) : ids;
}

/**
 * @param {Cluster} cluster
 * @param {string} id
 * @returns {Promise<any[][] | null>}
 */
async function history(cluster, id) {
  const nodes = await cluster.discover();
  const answers = await Promise.allSettled(nodes.map((node) => cluster.sendTo(node, ['SHOW', id, 'HISTORY'])));
  const errors = answers.flatMap((answer) => (answer.status === 'rejected' ? [answer.reason] : []));
  const shown = answers.flatMap((answer) =>
    answer.status === 'fulfilled' && answer.value !== null ? [answer.value] : [],
  );
  if (shown.length === 0) {
    const refusal = errors.find((error) => error instanceof Refused && error.code !== 'LOADING');
    if (refusal || errors.length === answers.length) throw refusal ?? errors[0];
    return null;
  }
  const lastAttempt = (/** @type {any[][]} */ entries) => fields(entries.at(-1) ?? [])?.attempt ?? 0;
  // A replica may not know of the latest failure yet.
  return shown.map((job) => fields(job)?.history).sort((a, b) => lastAttempt(b) - lastAttempt(a))[0];
}

module.exports = { history, latest, possiblyUnfinished, show: showAnywhere };
