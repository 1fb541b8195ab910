// Finds the worker processes that do no work, because jobs that may never end take all their slots.
//
// A process keeps fetching while it has a slot that any of its tasks may use. So the time since its last fetch covers every
// limit on its slots. docs/internals/workers.md has the rule, which the Python package follows too.

'use strict';

/** A process is stuck after so long a time in which it has not fetched, and no job has begun, ended or made progress. */
const STUCK_AFTER = 300_000;

/**
 * @typedef {import('./worker-process.js').WorkerProcess} WorkerProcess
 * @typedef {{ activeAt: number, jobs: { task: string, startedAt: number }[] }} Stuck
 */

/**
 * A job with a time limit is meant to take that long, and frees its slot by then.
 *
 * @param {WorkerProcess} child
 * @param {number} now
 * @returns {Stuck | undefined}
 */
function findStuck({ activeAt, runningJobs }, now) {
  if (now < activeAt + STUCK_AFTER || runningJobs.length === 0) return undefined;
  const jobs = runningJobs.flatMap(({ queue, taskQueue, unlimitedSince }) =>
    unlimitedSince === undefined ? [] : { task: taskQueue ?? queue, startedAt: unlimitedSince },
  );
  return jobs.length === runningJobs.length ? { activeAt, jobs } : undefined;
}

/**
 * Returns the reason, and a line for each task. The one that has run longest comes first.
 *
 * @param {Stuck[]} processes
 * @param {number} now
 */
function describeStuck(processes, now) {
  const since = (/** @type {number} */ time) => `${Math.round((now - time) / 1000)} s`;
  const jobs = processes.flatMap((each) => each.jobs).sort((a, b) => a.startedAt - b.startedAt);
  const lines = [...Map.groupBy(jobs, ({ task }) => task)].map(
    ([task, its]) => `${task}: ${its.length} running, the oldest for ${since(its[0].startedAt)}`,
  );
  const idle = since(Math.max(...processes.map(({ activeAt }) => activeAt)));
  return [`no work for ${idle}: jobs without a time limit take all slots`, ...lines].join('\n');
}

module.exports = { describeStuck, findStuck };
