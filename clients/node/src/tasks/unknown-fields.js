// Finds the fields of a task's data that its schema does not know.
//
// A Standard Schema does not list its fields, so this module validates the data through proxies and sees what is read.

'use strict';

const { isPlain } = require('../json.js');
const { unsetFields } = require('../markers.js');
const { describePath, valueAt } = require('./data.js');

/**
 * @typedef {import('../index.d.ts').Schema} Schema
 * @typedef {import('./data.js').Path} Path
 * @typedef {Map<PropertyKey, number>} Reads How often each key of one object was read.
 * @typedef {{ parent: object, path: Path, isOutputEmpty: boolean }} Missing
 */

/** A value that makes a member of a union fail, so that the next one is tried. */
const INVALID = Symbol('invalid');
/** How many further members that accept the data are tried. */
const MAX_UNION_MEMBERS = 8;
/** How many objects are checked for that, since each check validates all data. */
const MAX_SHAPES = 16;
/** A key that only a catch-all keeps. */
const UNDECLARED = 'undeclared key';

/**
 * Returns the paths of the fields that the schema drops without reading them. A field that a transform renames or removes
 * is missing from the output too, but the schema has read it. A field that its sender never set is no loss.
 *
 * @param {Schema} schema
 * @param {unknown} data
 * @param {unknown} output
 */
function* findUnknownFields(schema, data, output) {
  const missing = findMissing(data, output, []);
  const watched = missing.length > 0 ? yield* validateWatched(schema, data) : undefined;
  if (!watched) return [];
  const unknown = missing.filter(({ parent, path, isOutputEmpty }) => {
    const [reads, key] = [watched.reads.get(parent), path[path.length - 1]];
    // The schema may have used an object without reading a key, as `util.inspect` does.
    return (reads ? !reads.has(key) : isOutputEmpty) && !unsetFields.get(parent)?.includes(key);
  });
  return unknown.map(({ path }) => path);
}

/**
 * Returns one of the unknown fields if it is dropped only because an earlier, narrower member of a union fits too.
 *
 * @param {Schema} schema
 * @param {() => unknown} parse Returns a fresh copy of the data.
 * @param {Path[]} unknown
 */
function* findShadowedField(schema, parse, unknown) {
  if (unknown.length === 0) return undefined;
  const data = parse();
  // One object stands for all that have the same keys, and lose the same one.
  const shapeOf = (/** @type {Path} */ path) =>
    describePath([...Object.keys(valueAt(data, path.slice(0, -1))), ...path.slice(-1)]);
  const samples = new Map(unknown.map((path) => [shapeOf(path), path.slice(0, -1)]));
  const parents = new Map([...samples.values()].map((path) => [describePath(path), path]));
  for (const path of [...parents.values()].slice(0, MAX_SHAPES)) {
    const key = yield* findKeyOfWiderMember(schema, parse, path);
    if (key !== undefined) return [...path, key];
  }
  return undefined;
}

/**
 * Makes each member of a union fail in turn, by repeating the validation with invalid values for the reads so far.
 *
 * @param {Schema} schema
 * @param {() => unknown} parse
 * @param {Path} path That of an object.
 */
function* findKeyOfWiderMember(schema, parse, path) {
  /** @type {(invalidReads?: Reads, added?: object) => import('./steps.js').Steps<{ kept: string[], reads?: Reads } | undefined>} */
  const validate = function* (invalidReads = new Map(), added = {}) {
    const data = parse();
    const object = Object.assign(valueAt(data, path), added);
    const watched = yield* validateWatched(schema, data, new Map([[object, invalidReads]]));
    // A transform may have wrapped the object, so its keys are also looked for further down.
    const found = new Set(keysWithin(valueAt(watched?.value, path) ?? watched?.value));
    return watched && { kept: Object.keys(object).filter((key) => found.has(key)), reads: watched.reads.get(object) };
  };
  const first = yield* validate();
  for (let member = 0, last = first; first && last && member < MAX_UNION_MEMBERS; member++) {
    const next = yield* validate(last.reads);
    const gained = next?.kept.find((key) => !first.kept.includes(key));
    if (gained !== undefined && first.kept.every((key) => next?.kept.includes(key)))
      return (yield* validate(last.reads, { [UNDECLARED]: '' }))?.kept.includes(UNDECLARED) ? undefined : gained;
    last = next;
  }
  return undefined;
}

/** Whether an output may hold its input out of sight, in a private field or a closure. @param {unknown} output */
const isOpaque = (output) =>
  isPlain(output) ? Object.values(output).some((each) => typeof each === 'function') : Object(output) === output;

/** @type {(value: unknown, depth?: number) => string[]} */
const keysWithin = (value, depth = 3) =>
  typeof value === 'object' && value !== null && depth > 0
    ? Object.entries(value).flatMap(([key, inner]) => [key, ...keysWithin(inner, depth - 1)])
    : [];

/**
 * Returns the fields of the data that the output lacks.
 *
 * @param {unknown} data
 * @param {any} output
 * @param {Path} path
 * @param {Missing[]} [missing]
 */
function findMissing(data, output, path, missing = []) {
  if (!isPlain(data) || isOpaque(output)) return missing;
  const isOutputEmpty = isPlain(output) && Object.keys(output).length === 0;
  for (const [key, value] of Object.entries(data)) {
    const isKept = typeof output === 'object' && output !== null && Object.hasOwn(output, key);
    if (!isKept && !Array.isArray(data)) missing.push({ parent: data, path: [...path, key], isOutputEmpty });
    if (typeof value === 'object') findMissing(value, isKept ? output[key] : undefined, [...path, key], missing);
  }
  return missing;
}

/**
 * Returns the schema's output and its reads of each object, or nothing if it rejects the data or the proxies.
 *
 * @param {Schema} schema
 * @param {unknown} data
 * @param {Map<object, Reads>} [invalidReads] So many of the first reads get an invalid value.
 * @returns {import('./steps.js').Steps<{ value: unknown, reads: Map<object, Reads> } | undefined>}
 */
function* validateWatched(schema, data, invalidReads) {
  /** @type {Map<object, Reads>} */
  const reads = new Map();
  /** @type {Map<object, object>} */
  const proxies = new Map();
  /** @type {(value: unknown) => unknown} */
  const watch = (value) => {
    if (!isPlain(value)) return value;
    if (!proxies.has(value)) proxies.set(value, new Proxy(value, { get, has, getOwnPropertyDescriptor }));
    return proxies.get(value);
  };
  /** @type {(target: object, key: PropertyKey, added: number) => number} */
  const countReads = (target, key, added) => {
    const counts = reads.get(target) ?? new Map();
    reads.set(target, counts.set(key, (counts.get(key) ?? 0) + added));
    return counts.get(key);
  };
  /** @type {(target: object, key: PropertyKey) => boolean} */
  const isInvalid = (target, key) => (reads.get(target)?.get(key) ?? 0) <= (invalidReads?.get(target)?.get(key) ?? -1);
  /** @type {(target: any, key: PropertyKey) => unknown} */
  const get = (target, key) => {
    if (!Object.hasOwn(target, key) && (key in target || key === 'then' || typeof key === 'symbol')) return target[key];
    countReads(target, key, 1);
    return isInvalid(target, key) ? INVALID : watch(target[key]);
  };
  /** @type {(target: object, key: PropertyKey) => boolean} */
  const has = (target, key) =>
    getOwnPropertyDescriptor(target, key) !== undefined || key in target || isInvalid(target, key);
  /** A schema that lists a key, or tests for it, knows it too. @type {typeof Reflect.getOwnPropertyDescriptor} */
  const getOwnPropertyDescriptor = (target, key) => {
    if (Object.hasOwn(target, key)) countReads(target, key, 0);
    return Reflect.getOwnPropertyDescriptor(target, key);
  };
  try {
    const result = yield schema['~standard'].validate(watch(data));
    if (result.issues) return undefined;
    readDeeply(result.value, new Set());
    return { value: result.value, reads };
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

module.exports = { findShadowedField, findUnknownFields, readDeeply };
