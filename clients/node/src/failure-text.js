// What a handler has thrown, as the text that is stored with its job.

'use strict';

const { inspect, types } = require('node:util');

const { GiveUp, JobAborted } = require('./errors.js');
const { fitTrace } = require('./traces.js');

/** The limit of NACK REASON. */
const MAX_REASON_BYTES = 4096;
const MAX_LINE = 500;
/** How many causes, and how many members of an `AggregateError`, are described. */
const MAX_NESTED = 4;

/**
 * One line, and for an unexpected error its stack trace and causes.
 *
 * @param {any} error Handlers can throw any value.
 */
function failureText(error) {
  const lines = ['Error: a value that cannot be described'];
  try {
    lines[0] = headline(error);
    const isExpected = error instanceof GiveUp || error instanceof JobAborted;
    if (!isExpected) lines[0] = headlineWithCause(error);
    for (
      let each = isExpected ? error.cause : error, depth = 0;
      each && depth < MAX_NESTED;
      each = each.cause, depth++
    ) {
      if (each !== error) lines.push(`Caused by ${headline(each)}`);
      for (const frame of String(each.stack).match(/(?<=\n) +at .*/g) ?? []) lines.push(frame.slice(0, MAX_LINE));
    }
  } catch {
    // A getter has thrown. What was read before it is kept.
  }
  return fitTrace(lines, MAX_REASON_BYTES);
}

/**
 * Adds to the headline what has caused the error, if its message does not say. Failures are grouped by this line, and
 * `TypeError: fetch failed` stands for every network error.
 *
 * @param {any} error
 */
function headlineWithCause(error) {
  const own = headline(error);
  let cause = error;
  for (let depth = 1; depth < MAX_NESTED && cause?.cause; depth++) cause = cause.cause;
  const message = typeof cause === 'string' ? cause : cause?.message;
  if (cause === error || (message && own.includes(message))) return own;
  return `${own.trimEnd()} (caused by ${headline(cause)})`.slice(0, MAX_LINE);
}

/**
 * Returns `Type: message`. An `AggregateError` also names its members, since it often has no message, as after a refused connection.
 *
 * @param {any} error
 * @param {number} [depth]
 * @returns {string}
 */
function headline(error, depth = 0) {
  const isError = error instanceof Error || types.isNativeError(error);
  let message = typeof error === 'string' ? error : error?.message;
  if (!isError && typeof error !== 'string')
    message = inspect(error, { breakLength: Infinity, compact: true, depth: 3 });
  const errors = depth < MAX_NESTED ? membersOf(error) : [];
  if (errors.length > 0) {
    const members = errors.slice(0, MAX_NESTED).map((member) => headline(member, depth + 1));
    if (errors.length > MAX_NESTED) members.push(`${errors.length - MAX_NESTED} more`);
    message = `${message} [${members.join('; ')}]`.trim();
  }
  const name = isError || typeof error?.name === 'string' ? error.name : 'Error';
  return `${name}: ${message}`.replaceAll('\n', ' ').slice(0, MAX_LINE);
}

/**
 * Returns the errors of an `AggregateError`, and none for any other. The name recognizes one of another realm, as in Jest.
 *
 * @param {any} error
 * @returns {unknown[]}
 */
const membersOf = (error) =>
  (error instanceof AggregateError || error?.name === 'AggregateError') && Array.isArray(error.errors)
    ? error.errors
    : [];

module.exports = { failureText, headline, headlineWithCause, membersOf };
