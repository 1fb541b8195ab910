// Finds data that a task's schema accepts, but that would reach its function changed.

'use strict';

const { describePath, refuseLoss } = require('./data.js');
const { describeLoss } = require('./schema.js');

/**
 * @typedef {import('./data.js').Change} Change
 * @typedef {import('./schema.js').Reading} Reading
 */

/**
 * Returns what would change, with its remedy. Throws for a value that JSON loses altogether.
 *
 * @param {Reading} reading What the worker will make of the JSON. Without a schema, it has only the `value`.
 * @param {Change[]} changes The values that JSON does not keep as they are.
 * @returns {import('./steps.js').Steps<string | undefined>}
 */
function* findMisfit(reading, changes) {
  if (changes.length > 0) {
    const misread = yield reading.findMisread?.(changes);
    if (misread) refuseLoss({ loss: 'is undefined, and would arrive as a coerced null', ...misread });
  }

  const droppedByUnion = yield reading.findShadowed?.();
  if (droppedByUnion) return `${describeLoss([droppedByUnion])}. Give each member of the union a literal field`;

  const text = findTextReadAsDate(reading, changes);
  if (text) return `${text} is text, and would arrive as a Date. Send a Date, or declare it as a string`;

  const flattened = changes.filter((change) => change.flattened);
  if (flattened.length === 0) return undefined;
  const unrestored = reading.findUnrestored ? yield reading.findUnrestored(flattened) : flattened[0];
  if (!unrestored) return undefined;
  const advice = 'Convert it, as with toJSON(), or give the task a schema that restores it';
  return `${describePath(unrestored.path)} (${unrestored.kind}) would arrive as plain JSON. ${advice}`;
}

/**
 * Returns the path of a time that the caller has given as text, and that the worker would turn into a `Date`.
 *
 * @param {Reading} reading
 * @param {Change[]} changes
 */
function findTextReadAsDate({ guessedDates }, changes) {
  const sentDates = new Set(changes.map(({ path }) => describePath(path)));
  return guessedDates?.map(describePath).find((path) => !sentDates.has(path));
}

module.exports = { findMisfit };
