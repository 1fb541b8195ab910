// What a handler has thrown, as the text that is stored with its job or logged. Only types, messages, codes and stacks
// are read: other properties may be secrets, such as the headers in the error of an HTTP client.

'use strict';

const { GiveUp, JobAborted } = require('./errors.js');
const { isPlain } = require('./json.js');
const { fitTrace } = require('./traces.js');

/** The limit of NACK REASON. */
const MAX_REASON_BYTES = 4096;
const MAX_LINE = 500;
/** So much of the first line stays for an error, however long its cause is. */
const MIN_WRAPPER = 256;
/** The server groups failures by the start of their message, so a cause that comes later is repeated after it. */
const MAX_WORDS_BEFORE_CAUSE = 12;
/** How many causes, and how many members of an `AggregateError`, are described. */
const MAX_NESTED = 4;
/** The properties that describe a thrown object without a message. */
const CODES = ['code', 'status', 'statusCode'];
const UNDESCRIBED = 'Error: a value that cannot be described';

/**
 * One line, and the stack trace and causes of an error that is unexpected or has a cause.
 *
 * @param {any} error Handlers can throw any value.
 * @param {string} [reason] Takes the place of the error's type and message.
 */
function failureText(error, reason) {
  const lines = [UNDESCRIBED];
  try {
    lines[0] = headline(error);
    const isExpected = error instanceof GiveUp || error instanceof JobAborted;
    if (!(isExpected && error.message)) lines[0] = headlineWithCause(error, reason);
    if (isExpected && !error.cause) return lines[0];
    for (let each = error, depth = isExpected ? -1 : 0; each && depth < MAX_NESTED; each = each.cause, depth++) {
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
 * @param {string} [reason]
 */
function headlineWithCause(error, reason) {
  const own = reason ? oneLine(reason) : headline(error);
  let cause = error;
  for (let depth = 1; depth < MAX_NESTED && cause?.cause && hasMessage(cause.cause); depth++) cause = cause.cause;
  if (cause === error || namesCause(own, cause)) return own;
  const suffix = ` (caused by ${headline(cause)})`;
  return oneLine(own.slice(0, Math.max(MIN_WRAPPER, MAX_LINE - suffix.length)).trimEnd() + suffix);
}

/**
 * @param {string} own
 * @param {any} cause
 */
function namesCause(own, cause) {
  const message = String((typeof cause === 'string' ? cause : cause.message) ?? '');
  // The server tells the quoted names in a TypeError apart, but only after the name of that class.
  if (cause.name === 'TypeError' && message.includes("'") && !own.startsWith('TypeError:')) return false;
  const at = message ? own.indexOf(message) : -1;
  return at >= 0 && own.slice(0, at).split(' ').length <= MAX_WORDS_BEFORE_CAUSE;
}

/**
 * Returns `Type: message`. An `AggregateError` also names its members, since it often has no message, as after a refused connection.
 *
 * @param {any} error
 * @param {number} [depth]
 * @returns {string}
 */
function headline(error, depth = 0) {
  let message = messageOf(error);
  const errors = depth < MAX_NESTED ? membersOf(error) : [];
  if (errors.length > 0) {
    const members = errors.slice(0, MAX_NESTED).map((member) => headline(member, depth + 1));
    if (errors.length > MAX_NESTED) members.push(`${errors.length - MAX_NESTED} more`);
    message = `${message} [${members.join('; ')}]`.trim();
  }
  return oneLine(`${nameOf(error)}: ${message}`);
}

/**
 * A name that is only inherited from a base class would put the failures of different classes into one group.
 *
 * @param {any} error
 * @returns {string}
 */
function nameOf(error) {
  const name = typeof error?.name === 'string' ? error.name : 'Error';
  if (Object(error) !== error || isPlain(error)) return name;
  const isStated = [error, Object.getPrototypeOf(error)].some((each) => Object.hasOwn(each, 'name'));
  return isStated || !hasMessage(error) ? name : error.constructor?.name || name;
}

/** A primitive value is its own message. @param {any} error */
const hasMessage = (error) =>
  Object(error) !== error || error instanceof Error || Error.isError(error) || typeof error.message === 'string';

/** @param {unknown} value */
const isCode = (value) => typeof value === 'number' || (typeof value === 'string' && /^[\w ./-]{1,64}$/.test(value));

/** @param {any} error */
function messageOf(error) {
  if (hasMessage(error)) return String(Object(error) === error ? error.message : error);
  const codes = CODES.filter((name) => isCode(error[name])).map((name) => `${name} ${error[name]}`);
  return `a thrown ${error.constructor?.name || 'Object'} ${codes.length > 0 ? `with ${codes.join(', ')}` : 'without a message'}`;
}

/**
 * The text for a log: the whole message and stack, and those of causes and members. Give the console this instead of the
 * error, of which it would print every property.
 *
 * @param {any} error
 * @param {unknown[]} [around] The errors that have it as a cause or a member.
 * @returns {string}
 */
function logText(error, around = []) {
  const parts = [];
  try {
    const [message, stack] = [messageOf(error), typeof error?.stack === 'string' ? error.stack : ''];
    // A stack begins with the message that the error had when it was made.
    if (!stack || !stack.includes(message)) parts.push(`${nameOf(error)}: ${message}`);
    if (stack) parts.push(stack);
    if (around.length < MAX_NESTED && !around.includes(error)) {
      const path = [...around, error];
      for (const member of membersOf(error).slice(0, MAX_NESTED)) parts.push(`Including ${logText(member, path)}`);
      if (error?.cause) parts.push(`Caused by ${logText(error.cause, path)}`);
    }
  } catch {
    // A getter has thrown. What was read before it is kept.
  }
  return parts.join('\n') || UNDESCRIBED;
}

/** @param {string} text */
const oneLine = (text) => text.replaceAll('\n', ' ').slice(0, MAX_LINE);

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

module.exports = { failureText, headline, headlineWithCause, logText, membersOf };
