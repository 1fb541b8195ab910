// Replies of the server as objects.

'use strict';

const { Refused, ReplyLost, Unreachable } = require('./errors.js');

/** @param {Record<string, any>} shown The reply to SHOW. */
const hasEnded = ({ state }) => state === 'done' || state === 'acked';

/** Whether a command may succeed once a node is back. @param {unknown} error */
const isOutage = (error) =>
  error instanceof Unreachable ||
  error instanceof ReplyLost ||
  isConnectionLimit(error) ||
  (error instanceof Refused && ['LOADING', 'LEAVING'].includes(error.code));

/** Whether a node has refused a connection at `maxclients` or `tenant-max-connections`. @param {unknown} error */
const isConnectionLimit = (error) =>
  error instanceof Refused && error.message.startsWith('ERR max number of clients reached');

/** @param {unknown} error */
const isNoReplicas = (error) => error instanceof Refused && error.code === 'NOREPL';

/** Whether NOREPL came after the node had created the job, instead of at once. @param {unknown} error */
const wasAdmitted = (error) => error instanceof Refused && /^NOREPL (Timeout|job removed)/.test(error.message);

/**
 * @param {any} value
 * @returns {any}
 */
function plain(value) {
  return Array.isArray(value) ? value.map(plain) : Buffer.isBuffer(value) ? value.toString() : value;
}

/**
 * @param {any[]} list Names and values in turn.
 * @returns {Record<string, any>}
 */
function pairs(list) {
  const entries = [];
  for (let at = 0; at < list.length; at += 2) entries.push([String(list[at]), list[at + 1]]);
  return Object.fromEntries(entries);
}

/**
 * Names and values, with text instead of buffers.
 *
 * @param {any[] | null} reply
 */
function fields(reply) {
  return reply === null ? null : pairs(plain(reply));
}

/**
 * A row of WAITJOB.
 *
 * @param {any[]} row
 * @returns {import('./index.d.ts').End}
 */
function end([id, state, reason, result]) {
  return {
    id: String(id),
    state: plain(state),
    ...(reason === null ? {} : { reason: String(reason) }),
    ...(result === null ? {} : { result }),
  };
}

/**
 * The reply to CRON GET.
 *
 * @param {any[]} reply
 * @returns {import('./index.d.ts').Schedule}
 */
function schedule(reply) {
  const all = pairs(plain(reply));
  const {
    name,
    state,
    'next-run': next,
    'last-run': last,
    'last-job': lastJob,
    schedule,
    tz,
    queue,
    missed,
    ...options
  } = all;
  delete options.body;
  const [nextRun, lastRun] = [next, last].map((time) => (time ? new Date(time) : null));
  const body = Buffer.from(pairs(reply).body);
  return { name, paused: state === 'paused', nextRun, lastRun, lastJob, schedule, tz, queue, body, missed, options };
}

/**
 * The reply to SHOW, if the job is a dead letter.
 *
 * @param {any[] | null} reply
 * @returns {import('./index.d.ts').DeadLetter | undefined}
 */
function deadLetter(reply) {
  const shown = pairs(reply ?? []);
  const origin = fields(shown['dead-letter'] ?? null);
  if (!origin || !shown.body) return undefined;
  return {
    id: String(shown.id),
    queue: origin.from,
    body: shown.body,
    attributes: fields(shown.attributes ?? []) ?? {},
    reason: origin.reason,
    deliveries: Number(origin.deliveries),
    lastError: plain(shown['last-error']) ?? null,
    failedAt: new Date(Math.round(Number(shown.ctime) / 1e6)),
  };
}

module.exports = {
  hasEnded,
  isOutage,
  isConnectionLimit,
  isNoReplicas,
  wasAdmitted,
  pairs,
  fields,
  end,
  schedule,
  deadLetter,
};
