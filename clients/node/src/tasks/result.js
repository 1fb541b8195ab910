// The result of a task as JSON, and back.

'use strict';

const { types } = require('node:util');

const { parseData } = require('../markers.js');
const { typedJson, untypedJson } = require('../value-types.js');
const { findChanges, refuseLoss } = require('./data.js');
const { applySchema } = require('./schema.js');

/**
 * Throws for a value that JSON would lose.
 *
 * @param {unknown} value
 * @param {boolean} isOfTask Whether the job has the marker, so that its producer removes a list of types.
 */
function resultJson(value, isOfTask) {
  const json = isOfTask ? typedJson(value) : untypedJson(value);
  // JSON writes an invalid time as null, and these kinds of bytes as an empty object.
  if (/null|\{\}/.test(json))
    for (const change of findChanges(value)) if (change.invalid || isBinary(change.opaque)) refuseLoss(change);
  return json;
}

/** @param {unknown} value */
const isBinary = (value) => types.isAnyArrayBuffer(value) || types.isDataView(value) || value instanceof Blob;

/**
 * @param {string} json
 * @param {import('../index.d.ts').Schema} [schema]
 * @returns {Promise<unknown>}
 */
async function readResult(json, schema) {
  if (!schema) return parseData(json);
  const { value, problem } = await applySchema(schema, json, 'worker');
  if (problem) throw new TypeError(`the result does not fit the schema: ${problem}`);
  return value;
}

module.exports = { readResult, resultJson };
