// Reads the jobs that lack TASKFORMAT: those of releases before 0.14.0, and those of plain producers.
// docs/reference/task-format.md lists the signs.

'use strict';

const { RESEND_PREFIX } = require('../adding.js');

/** @typedef {import('../job-lookup.js').Shown | null} Shown Null if the worker may not use SHOW. */

/** Follows the data of a typed job that has no generated key. */
const TYPED = '  ';
/** In seconds, the default TTL of 0.12.0, and less than SHOW gives a job without a TTL. */
const ONE_DAY = 86_400;
const ENDLESS_TTL = 2 ** 30;

/**
 * Whether a task has enqueued the job. If it cannot be shown, a TTL above a day, or none, stands for the other signs.
 *
 * @param {string} id It ends with the TTL in minutes, rounded to odd or even.
 * @param {Shown} shown
 */
function wasEnqueuedAsTask(id, shown) {
  if (!shown) return Number.parseInt(id.slice(-4), 16) > ONE_DAY / 60 + 1;
  return String(shown.key).startsWith(RESEND_PREFIX) || isTyped(String(shown.body));
}

/** Whether a job whose data does not fit may be meant for a newer worker. @param {Shown} shown */
function mayFitNewerWorker(shown) {
  if (!shown || (shown.ttl > ONE_DAY && shown.ttl < ENDLESS_TTL) || isTyped(String(shown.body))) return true;
  return (shown.key ?? shown['max-deliveries'] ?? shown['default-max-deliveries']) != null;
}

/** @param {string} body */
const isTyped = (body) => body.endsWith(TYPED, body.startsWith('{"$after":') ? body.lastIndexOf('}') : undefined);

/** Whether the data is the end of a group, from a producer of 0.12.0. It runs no function. @param {any} data */
const isBarrier = (data) => data?.$barrier === true && Object.keys(data).length === 1;

module.exports = { isBarrier, mayFitNewerWorker, wasEnqueuedAsTask };
