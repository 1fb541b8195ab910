// The body of a task's job: its data as plain JSON, or one of two reserved shapes.
//
//   {"$after": [[queue, id], …], "$body": data}   a callback, which runs when those jobs have ended
//   {"$barrier": true}                            from a producer of 0.12.0: the end of a group, which runs no function

'use strict';

const { memberIds } = require('../after.js');
const { isJobId } = require('../ids.js');
const { parseExactly } = require('../integers.js');
const { exactJson } = require('../json.js');
const { ONLY_IF_SUCCEEDED, isBarrier } = require('./unmarked.js');

/** @typedef {[queue: string, id: string]} Member */
/** @typedef {{ members: Member[], hasSuffix?: boolean }} Batch What the body of a callback says about its members. */
/** @typedef {Batch & { after: import('../after.js').After }} NewBatch With what the server is told. */

/**
 * @param {string} json The data.
 * @param {Batch} [batch]
 */
function encodeBody(json, batch) {
  // Data that has a reserved shape is wrapped too, so that it arrives as data.
  const isReserved = /^\{"\$(after|body|barrier)"/.test(json);
  if (!batch && !isReserved) return json;
  return `{"$after":${exactJson(batch?.members ?? [])},"$body":${json}}`;
}

/**
 * Throws a `SyntaxError` if the body is not JSON.
 *
 * @param {string} text
 * @returns {{ data?: unknown, batch?: Batch, isBarrier?: boolean }}
 */
function decodeBody(text) {
  const hasSuffix = text.startsWith('{"$after":') && text.endsWith(ONLY_IF_SUCCEEDED);
  const data = parseExactly(hasSuffix ? text.slice(0, -ONLY_IF_SUCCEEDED.length) : text);
  if (isBarrier(data)) return { isBarrier: true };
  const isEnvelope =
    Array.isArray(data?.$after) && '$body' in data && Object.keys(data).length === 2 && data.$after.every(isMember);
  return isEnvelope ? { data: data.$body, batch: { members: data.$after, hasSuffix } } : { data };
}

/** @param {unknown} value */
const isMember = (value) => Array.isArray(value) && typeof value[0] === 'string' && isJobId(value[1]);

/**
 * @param {import('../index.d.ts').EnqueueOptions} options
 * @returns {NewBatch | undefined}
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
  const pairs = /** @type {Member[]} */ (members);
  const ids = memberIds(pairs.map(([, id]) => id));
  return { members: pairs, after: { ids, onlyIfSucceeded: ids.length > 0 && (onlyIfSucceeded ?? true) } };
}

module.exports = { encodeBody, decodeBody, batchOf };
