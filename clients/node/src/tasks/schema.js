// Validates and converts a task's data with a Standard Schema, the interface of Zod, Valibot, ArkType and others.

'use strict';

const { isPlain } = require('../json.js');
const { describePath, valueAt } = require('./data.js');

/**
 * @typedef {import('../index.d.ts').Schema} Schema
 * @typedef {import('./data.js').Path} Path
 * @typedef {object} Reading What a schema makes of a task's JSON.
 * @property {unknown} [value] The schema's output.
 * @property {string} [problem] Why the schema rejects the data.
 * @property {string} [loss] Which fields the schema drops, because it does not know them.
 * @property {Path[]} [guessedDates] Where text became a `Date` although the schema did not ask for one at that very path.
 */

const ISO_TIME = /^\d{4}-\d\d-\d\dT\d\d:\d\d:\d\d(\.\d+)?(Z|[+-]\d\d:\d\d)$/;
/** How many fields a message names. */
const NAMED_FIELDS = 3;

/** @param {Schema | undefined} schema */
function checkSchema(schema) {
  if (schema !== undefined && typeof schema['~standard']?.validate !== 'function') {
    throw new TypeError('schema must be a Standard Schema, such as one of Zod, Valibot or ArkType');
  }
  return schema;
}

/**
 * Validates the data. JSON has no dates, so where the schema rejects an ISO 8601 time as text, it is offered the same time as a `Date`.
 *
 * @param {Schema} schema
 * @param {string} json
 * @returns {Promise<Reading>}
 */
async function applySchema(schema, json) {
  /** @type {Path[]} */
  const dates = [];
  /** @type {Path[]} */
  const guessedDates = [];
  // A transform may change its argument in place, so each validation gets data of its own.
  const parse = () => withDates(JSON.parse(json), dates);
  let firstProblem;
  for (;;) {
    const result = await schema['~standard'].validate(parse());
    if (!result.issues)
      return { value: result.value, guessedDates, loss: await describeLoss(schema, parse(), result.value) };
    const [data, known] = [parse(), dates.length];
    const problems = [];
    for (const { message, path } of result.issues) {
      const keys = Array.from(path ?? [], (segment) => (typeof segment === 'object' ? segment.key : segment));
      const times = findTimes(valueAt(data, keys), keys);
      dates.push(...times);
      guessedDates.push(...times.filter((time) => time.length > keys.length));
      if (times.length === 0) problems.push(keys.length > 0 ? `${describePath(keys)}: ${message}` : message);
    }
    if (problems.length > 0) firstProblem ??= problems.slice(0, NAMED_FIELDS).join('; ');
    // A library may report only its first issue, so this repeats until no time is left to convert.
    if (dates.length === known) return { problem: firstProblem ?? 'the schema rejects it' };
  }
}

/**
 * Returns the paths of the times in a value. A union reports only its own path, so the times below it count too.
 *
 * @param {unknown} value
 * @param {Path} path
 * @returns {Path[]}
 */
function findTimes(value, path) {
  if (isPlain(value)) return Object.keys(value).flatMap((key) => findTimes(value[key], [...path, key]));
  return typeof value === 'string' && ISO_TIME.test(value) ? [path] : [];
}

/**
 * @param {unknown} data
 * @param {Path[]} dates
 */
function withDates(data, dates) {
  const root = { data };
  for (const path of dates) {
    const keys = ['data', ...path];
    const [parent, key] = [valueAt(root, keys.slice(0, -1)), keys[keys.length - 1]];
    parent[key] = new Date(parent[key]);
  }
  return root.data;
}

/**
 * Names the fields that the schema drops without reading them. A field that a transform renames or removes is missing from the
 * output too, but the schema has read it.
 *
 * @param {Schema} schema
 * @param {unknown} data
 * @param {unknown} output
 */
async function describeLoss(schema, data, output) {
  const missing = findMissing(data, output, []);
  const reads = missing.length > 0 ? await recordReads(schema, data) : undefined;
  if (!reads) return undefined;
  const unknown = missing.filter(({ parent, path, isOutputPlain }) => {
    const read = reads.get(parent);
    // The schema may have kept an object that it has not looked into, as in a private field.
    return read ? !read.has(path[path.length - 1]) : isOutputPlain;
  });
  if (unknown.length === 0) return undefined;
  return `the schema would drop ${unknown
    .slice(0, NAMED_FIELDS)
    .map(({ path }) => describePath(path))
    .join(', ')}`;
}

/**
 * Returns the fields of the data that the output lacks.
 *
 * @param {unknown} data
 * @param {any} output
 * @param {Path} path
 * @param {{ parent: object, path: Path, isOutputPlain: boolean }[]} [missing]
 */
function findMissing(data, output, path, missing = []) {
  if (!isPlain(data)) return missing;
  for (const [key, value] of Object.entries(data)) {
    const isKept = typeof output === 'object' && output !== null && Object.hasOwn(output, key);
    if (!isKept && !Array.isArray(data))
      missing.push({ parent: data, path: [...path, key], isOutputPlain: isPlain(output) });
    if (typeof value === 'object') findMissing(value, isKept ? output[key] : undefined, [...path, key], missing);
  }
  return missing;
}

/**
 * Validates the data through proxies, and resolves to the keys that the schema reads of each object. A Standard Schema has no
 * other way to tell which fields it knows. Resolves to nothing if the schema cannot work with proxies.
 *
 * @param {Schema} schema
 * @param {unknown} data
 */
async function recordReads(schema, data) {
  /** @type {Map<object, Set<PropertyKey>>} */
  const reads = new Map();
  /** @type {Map<object, object>} */
  const proxies = new Map();
  /** @type {(value: unknown) => unknown} */
  const watch = (value) => {
    if (!isPlain(value)) return value;
    if (!proxies.has(value)) proxies.set(value, new Proxy(value, { get }));
    return proxies.get(value);
  };
  /** @type {(target: any, key: PropertyKey) => unknown} */
  const get = (target, key) => {
    if (!Object.hasOwn(target, key)) return target[key];
    reads.set(target, (reads.get(target) ?? new Set()).add(key));
    return watch(target[key]);
  };
  try {
    const result = await schema['~standard'].validate(watch(data));
    if (result.issues) return undefined;
    readDeeply(result.value, new Set());
    return reads;
  } catch {
    return undefined;
  }
}

/**
 * Reads all that an output contains, so that an object which the schema has passed on unread counts as kept.
 *
 * @param {unknown} value
 * @param {Set<unknown>} seen
 */
function readDeeply(value, seen) {
  if (typeof value !== 'object' || value === null || ArrayBuffer.isView(value) || seen.has(value)) return;
  seen.add(value);
  for (const inner of value instanceof Map || value instanceof Set ? value.values() : Object.values(value))
    readDeeply(inner, seen);
}

module.exports = { checkSchema, applySchema };
