// Validates and converts a task's data with a Standard Schema, the interface of Zod, Valibot, ArkType and others.

'use strict';

const { isDeepStrictEqual, types } = require('node:util');

const { isPlain } = require('../json.js');
const { parseData } = require('../markers.js');
const { typedJson } = require('../value-types.js');
const { describePath, isInvalidTime, valueAt } = require('./data.js');
const { Offers } = require('./offers.js');
const { runSteps } = require('./steps.js');
const { findShadowedField, findUnknownFields, readDeeply } = require('./unknown-fields.js');

/**
 * @typedef {import('../index.d.ts').Schema} Schema
 * @typedef {Awaited<ReturnType<Schema['~standard']['validate']>>} Validation
 * @typedef {import('./data.js').Path} Path
 * @typedef {import('./data.js').Change} Change
 * @typedef {object} Reading What a schema makes of a task's JSON.
 * @property {unknown} [value] The schema's output.
 * @property {string} [problem] Why the schema rejects the data.
 * @property {Path[]} [unknown] The fields that the schema drops, because it does not know them.
 * @property {() => Path | undefined | Promise<Path | undefined>} [findShadowed] Finds one of those that a later member of a union would keep.
 * @property {(changes: Change[]) => Change | undefined | Promise<Change | undefined>} [findMisread] Finds a value that the schema accepts only as its JSON, which means something else.
 * @property {(changes: Change[]) => Change | undefined | Promise<Change | undefined>} [findUnrestored] Finds a value that the schema would pass as it is, but gets as its JSON.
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
 * Validates the data. It returns a promise only if the schema does, and so do the functions of its result.
 *
 * @type {(...args: Parameters<typeof read>) => Reading | Promise<Reading>}
 */
const applySchema = (schema, json, side) => runSteps(read(schema, json, side));

/**
 * JSON has no dates, so where the schema rejects an ISO 8601 time as text, it is offered the same time as a `Date`.
 * Likewise it is offered bytes, and an integer as a `BigInt`.
 *
 * @param {Schema} schema
 * @param {string} json
 * @param {'producer' | 'worker'} side A worker offers `null` for a missing field, because Python leaves out a `None` that was never set.
 * @returns {import('./steps.js').Steps<Reading>}
 */
function* read(schema, json, side) {
  /** @type {Path[]} */
  const nulls = [];
  /** @type {Path[]} */
  const dates = [];
  /** @type {Path[]} */
  const guessedDates = [];
  const offers = new Offers(json, side === 'producer');
  // A transform may change its argument in place, so each validation gets data of its own.
  const parse = () => {
    const withDates = replaceAt(parseData(json), dates, (text) => new Date(text));
    const withOffers = offers.all.reduce((data, { path, make }) => replaceAt(data, [path], make), withDates);
    return replaceAt(withOffers, nulls, () => null);
  };
  let firstProblem;
  for (;;) {
    /** @type {Validation} */
    const result = yield schema['~standard'].validate(parse());
    if (!result.issues) {
      const { value } = result;
      if (offers.addForCoerced(parse, value)) continue;
      if (offers.all.length > 0 && (yield* takesBytesForObject(schema, parse, offers, value)))
        return { problem: firstProblem ?? 'the schema rejects it' };
      if (nulls.length > 0 && (yield* coercesNull(schema, parse, nulls, value))) return { problem: firstProblem };
      const unknown = yield* findUnknownFields(schema, parse(), value);
      return {
        value,
        guessedDates,
        unknown,
        findShadowed: () => runSteps(findShadowedField(schema, parse, unknown)),
        findUnrestored: (changes) => runSteps(findUnrestored(schema, parse, value, changes)),
        findMisread: (changes) => runSteps(findMisread(schema, parse, value, changes)),
      };
    }
    const data = parse();
    const conversionsBefore = dates.length + nulls.length + offers.all.length;
    const problems = [];
    for (const { message, path } of result.issues) {
      const keys = Array.from(path ?? [], (segment) => (typeof segment === 'object' ? segment.key : segment));
      const rejected = valueAt(data, keys);
      const times = offers.evidentBytes(rejected, keys) ? [] : findTimes(rejected, keys);
      dates.push(...times);
      if (times.length === 0) offers.addFor(rejected, keys);
      const isMissing = valueAt(data, keys) === undefined && isPlain(valueAt(data, keys.slice(0, -1)));
      if (isMissing && side === 'worker') nulls.push(keys);
      guessedDates.push(...times.filter((time) => time.length > keys.length));
      const problem = keys.length > 0 ? `${describePath(keys)}: ${message}` : message;
      if (times.length === 0) problems.push(offers.firstProblemAt(keys, problem));
    }
    // The problems that an offer has solved are no longer named.
    if (problems.length > 0 && (!firstProblem || offers.all.length > 0))
      firstProblem = problems.slice(0, NAMED_FIELDS).join('; ');
    // A library may report only its first issue, so this repeats until nothing is left to convert.
    if (dates.length + nulls.length + offers.all.length === conversionsBefore)
      return { problem: firstProblem ?? 'the schema rejects it' };
  }
}

/**
 * Whether the schema accepts some of the offered bytes only as it would any object, because all its fields are optional.
 *
 * @param {Schema} schema
 * @param {() => unknown} parse
 * @param {Offers} offers
 * @param {unknown} output
 * @returns {import('./steps.js').Steps<boolean>}
 */
function* takesBytesForObject(schema, parse, offers, output) {
  const changed = offers.all.filter(({ path, isBytes }) => isBytes && !types.isUint8Array(valueAt(output, path)));
  const samples = new Map(changed.map(({ path }) => [path.findLast((key) => typeof key !== 'number'), path]));
  for (const path of samples.values()) {
    const data = replaceAt(parse(), [path], () => ({}));
    if (yield* outputOf(schema, data)) return true;
  }
  return false;
}

/**
 * Whether the schema accepts one of the nulls only by coercing it, which would turn a missing number into 0. Such a field
 * accepts `false` and `0` as well.
 *
 * @param {Schema} schema
 * @param {() => unknown} parse
 * @param {Path[]} nulls
 * @param {unknown} output
 * @returns {import('./steps.js').Steps<boolean>}
 */
function* coercesNull(schema, parse, nulls, output) {
  const changed = nulls.filter((path) => valueAt(output, path) !== null);
  // A list repeats its fields in every element, so one path for each name of a field is enough.
  const samples = new Map(changed.map((each) => [each.at(-1), each]));
  for (const path of samples.values()) {
    const validate = (/** @type {unknown} */ value) =>
      schema['~standard'].validate(replaceAt(parse(), [path], () => value));
    if (!(yield validate(false)).issues && !(yield validate(0)).issues) return true;
  }
  return false;
}

/** @type {(...args: Parameters<typeof findMisreadNull>) => import('./steps.js').Steps<Change | undefined>} */
function* findMisread(schema, parse, output, changes) {
  return (
    (yield* findMisreadNull(schema, parse, output, changes)) ?? (yield* findRejectedOpaque(schema, parse, changes))
  );
}

/**
 * JSON writes an invalid time, and `undefined` in an array, as null. Returns such a value if the schema accepts the null
 * but not the value, or coerces the null to another value. A schema may also drop the value, or replace it with a fallback.
 *
 * @param {Schema} schema
 * @param {() => unknown} parse
 * @param {unknown} output
 * @param {Change[]} changes
 */
function* findMisreadNull(schema, parse, output, changes) {
  const times = changes.filter(({ invalid }) => invalid);
  const holes = changes.filter(({ kind, path }) => kind === 'undefined' && isCoercedNull(valueAt(output, path)));
  for (const suspects of [times, holes].filter(({ length }) => length > 0)) {
    const data = suspects.reduce((all, { path, invalid }) => replaceAt(all, [path], () => invalid), parse());
    const meant = yield* outputOf(schema, data);
    const parts = new Set();
    readDeeply(meant?.value, parts);
    const passesInvalidTime = suspects === times && [...parts].some(isInvalidTime);
    const isRejected = !meant || passesInvalidTime;
    const differing = suspects.find(({ path }) => {
      const arrived = valueAt(output, path);
      return (arrived === null || isCoercedNull(arrived)) && !isDeepStrictEqual(arrived, valueAt(meant?.value, path));
    });
    if (differing || isRejected) return differing ?? suspects[0];
  }
  return undefined;
}

/**
 * JSON writes a value such as `Headers` as `{}`. Returns such a value if the schema accepts only that, and not the value.
 *
 * @param {Schema} schema
 * @param {() => unknown} parse
 * @param {Change[]} changes
 */
function* findRejectedOpaque(schema, parse, changes) {
  const rejects = function* (/** @type {Change[]} */ some) {
    const data = some.reduce((all, { path, opaque }) => replaceAt(all, [path], () => opaque), parse());
    return !(yield* outputOf(schema, data));
  };
  let suspects = changes.filter(({ opaque }) => opaque);
  if (suspects.length === 0 || !(yield* rejects(suspects))) return undefined;
  // A binary search names the right one with few validations.
  while (suspects.length > 1) {
    const half = suspects.splice(0, suspects.length >> 1);
    if (yield* rejects(half)) suspects = half;
  }
  return suspects[0];
}

/**
 * Returns a value such as a `Date` that reaches the function as its JSON, although the schema allows the value itself.
 * A schema that asks for the JSON form, or drops the value, has stated what arrives.
 *
 * @param {Schema} schema
 * @param {() => unknown} parse
 * @param {unknown} output
 * @param {Change[]} changes
 */
function* findUnrestored(schema, parse, output, changes) {
  const parsed = parse();
  const isJson = (/** @type {Path} */ path) =>
    !isRestored(valueAt(parsed, path)) && isDeepStrictEqual(valueAt(output, path), valueAt(parsed, path));
  const suspects = changes.filter(({ path }) => isJson(path));
  if (suspects.length === 0) return undefined;
  // The elements of a list are tried together, since a union may demand one type of all.
  const places = Map.groupBy(suspects, ({ path }) => describePath(path.filter((key) => typeof key !== 'number')));
  for (const some of [changes, ...places.values()]) {
    const data = some.reduce((all, { path, flattened }) => replaceAt(all, [path], () => flattened), parse());
    const meant = yield* outputOf(schema, data);
    const kept = some.find(
      ({ path, flattened }) => isDeepStrictEqual(valueAt(meant?.value, path), flattened) && isJson(path),
    );
    if (kept) return kept;
  }
  return undefined;
}

/** @param {unknown} value */
const isRestored = (value) => types.isDate(value) || types.isUint8Array(value);

/** Whether it is what `Number`, `String` or `Date` makes of null. @param {unknown} value */
const isCoercedNull = (value) => value === 0 || value === 'null' || (types.isDate(value) && value.getTime() === 0);

/**
 * Returns nothing if the schema rejects the data, or if one of its transforms throws.
 *
 * @param {Schema} schema
 * @param {unknown} data
 * @returns {import('./steps.js').Steps<{ value: unknown } | undefined>}
 */
function* outputOf(schema, data) {
  try {
    const result = yield schema['~standard'].validate(data);
    return result.issues ? undefined : result;
  } catch {
    return undefined;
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
 * @param {Path[]} paths
 * @param {(value: any) => unknown} replace
 */
function replaceAt(data, paths, replace) {
  const root = { data };
  for (const path of paths) {
    const keys = ['data', ...path];
    const [parent, key] = [valueAt(root, keys.slice(0, -1)), keys[keys.length - 1]];
    parent[key] = replace(parent[key]);
  }
  return root.data;
}

/** @param {Path[]} unknown */
const describeLoss = (unknown) =>
  `the schema would drop ${unknown.slice(0, NAMED_FIELDS).map(describePath).join(', ')}`;

/**
 * @param {string} json
 * @param {Path[]} paths
 */
function withoutFields(json, paths) {
  if (paths.length === 0) return json;
  return typedJson(replaceAt(parseData(json), paths.toReversed(), () => undefined));
}

module.exports = { checkSchema, applySchema, describeLoss, withoutFields };
