// The body of a task's job: its data as plain JSON, or one of two reserved shapes.
//
//   {"$after": [[queue, id], …], "$body": data}   a callback, which runs when those jobs have ended
//   {"$barrier": true}                            from a producer of 0.12.0: the end of a group, which runs no function
//
// A callback with `onlyIfSucceeded` has a suffix. Its body is then no JSON, so a worker that lacks the option fails instead of running it.

'use strict';

const { isJobId } = require('../ids.js');
const { parseExactly } = require('../integers.js');
const { exactJson } = require('../json.js');
const { isBarrier } = require('./unmarked.js');

/** @typedef {[queue: string, id: string]} Member */
/** @typedef {{ members: Member[], onlyIfSucceeded?: boolean }} Batch What a callback waits for. */

const ONLY_IF_SUCCEEDED = ' only-if-succeeded';

/**
 * @param {string} json The data.
 * @param {Batch} [batch]
 */
function encodeBody(json, batch) {
  // Data that has a reserved shape is wrapped too, so that it arrives as data.
  const isReserved = /^\{"\$(after|body|barrier)"/.test(json);
  if (!batch && !isReserved) return json;
  return `{"$after":${exactJson(batch?.members ?? [])},"$body":${json}}${batch?.onlyIfSucceeded ? ONLY_IF_SUCCEEDED : ''}`;
}

/**
 * Throws a `SyntaxError` if the body is not JSON.
 *
 * @param {string} text
 * @returns {{ data?: unknown, batch?: Batch, isBarrier?: boolean }}
 */
function decodeBody(text) {
  const onlyIfSucceeded = text.startsWith('{"$after":') && text.endsWith(ONLY_IF_SUCCEEDED);
  const data = parseExactly(onlyIfSucceeded ? text.slice(0, -ONLY_IF_SUCCEEDED.length) : text);
  if (isBarrier(data)) return { isBarrier: true };
  const isEnvelope =
    Array.isArray(data?.$after) && '$body' in data && Object.keys(data).length === 2 && data.$after.every(isMember);
  return isEnvelope ? { data: data.$body, batch: { members: data.$after, onlyIfSucceeded } } : { data };
}

/** @param {unknown} value */
const isMember = (value) => Array.isArray(value) && typeof value[0] === 'string' && isJobId(value[1]);

/**
 * @param {import('../index.d.ts').EnqueueOptions} options
 * @returns {Batch | undefined}
 */
function batchOf({ after: handles, onlyIfSucceeded }) {
  if (handles === undefined || handles === null) {
    if (onlyIfSucceeded) throw new TypeError('onlyIfSucceeded needs the option after');
    return undefined;
  }
  const members =
    Symbol.iterator in Object(handles) ? Array.from(handles, (handle) => [handle?.queue, handle?.id]) : [undefined];
  if (!members.every(isMember))
    throw new TypeError('after must be a list of the handles that enqueue resolves to; is an await missing?');
  return { members: /** @type {Member[]} */ (members), onlyIfSucceeded: onlyIfSucceeded ?? true };
}

module.exports = { encodeBody, decodeBody, batchOf };
