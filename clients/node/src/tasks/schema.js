// Validates and converts a task's data with a Standard Schema, the interface of Zod, Valibot, ArkType and others.

'use strict';

/** @typedef {import('../index.d.ts').Schema} Schema */

const ISO_TIME = /^\d{4}-\d\d-\d\dT\d\d:\d\d:\d\d(\.\d+)?(Z|[+-]\d\d:\d\d)$/;

/** @param {Schema | undefined} schema */
function checkSchema(schema) {
  if (schema !== undefined && typeof schema['~standard']?.validate !== 'function') {
    throw new TypeError('schema must be a Standard Schema, such as one of Zod, Valibot or ArkType');
  }
  return schema;
}

/**
 * Resolves to the schema's output, or to what is wrong with the data.
 *
 * JSON has no dates. So where the schema rejects an ISO 8601 time as text, it is offered the same time as a `Date`.
 *
 * @param {Schema} schema
 * @param {unknown} data Freshly parsed JSON, which is changed in place.
 * @returns {Promise<{ value?: unknown, problem?: string }>}
 */
async function applySchema(schema, data) {
  const root = { data };
  let firstProblem;
  for (;;) {
    const result = await schema['~standard'].validate(root.data);
    if (!result.issues) return { value: result.value };
    const issues = Array.from(result.issues, ({ message, path }) => ({ message, keys: Array.from(path ?? [], keyOf) }));
    // A library may report only its first issue, so this repeats until no time is left to convert.
    const converted = issues.filter(({ keys }) => convertTimes(root, ['data', ...keys]));
    const problems = issues.filter((issue) => !converted.includes(issue)).map(describeIssue);
    if (problems.length > 0) firstProblem ??= problems.slice(0, 3).join('; ');
    if (converted.length === 0) return { problem: firstProblem ?? 'the schema rejects it' };
  }
}

/** @param {PropertyKey | { key: PropertyKey }} segment */
const keyOf = (segment) => (typeof segment === 'object' ? segment.key : segment);

/** @param {{ message: string, keys: PropertyKey[] }} issue */
const describeIssue = ({ message, keys }) => (keys.length > 0 ? `${keys.map(String).join('.')}: ${message}` : message);

/**
 * Replaces the times at a path with dates, and returns whether there were any. A union reports only its own path, so the
 * times below the path are replaced too.
 *
 * @param {any} parent
 * @param {PropertyKey[]} path
 * @returns {boolean}
 */
function convertTimes(parent, [key, ...rest]) {
  if (typeof parent !== 'object' || parent === null || !Object.hasOwn(parent, key)) return false;
  const value = parent[key];
  if (rest.length > 0) return convertTimes(value, rest);
  if (typeof value === 'object') return Object.keys(value ?? {}).filter((inner) => convertTimes(value, [inner])).length > 0;
  if (typeof value !== 'string' || !ISO_TIME.test(value)) return false;
  parent[key] = new Date(value);
  return true;
}

module.exports = { checkSchema, applySchema };
