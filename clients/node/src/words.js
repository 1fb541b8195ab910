// Values and options as the words of commands.

'use strict';

const { types } = require('node:util');

const { stringifyExactly } = require('./integers.js');
const { TASK_WORDS } = require('./internal.js');
const { refuseOpaque } = require('./json.js');
const { given } = require('./options.js');

/** @typedef {import('./connection.js').Word} Word */

/**
 * Milliseconds as the server reads them.
 *
 * @param {number} ms
 */
function duration(ms) {
  if (ms === null || !(ms >= 0)) throw new TypeError(`${ms} is no duration in milliseconds`);
  return ms % 1000 === 0 ? String(ms / 1000) : `${Math.max(1, Math.round(ms))}ms`;
}

/**
 * Text or bytes, or undefined if the value is neither.
 *
 * @param {unknown} value
 */
function textOrBytes(value) {
  if (typeof value === 'string') return value;
  if (ArrayBuffer.isView(value)) return Buffer.from(value.buffer, value.byteOffset, value.byteLength);
  return types.isAnyArrayBuffer(value) ? Buffer.from(value) : undefined;
}

/** @param {unknown} value */
function encodeBody(value) {
  if (typeof value === 'string') return value;
  refuseOpaque(value);
  const body = textOrBytes(value) ?? stringifyExactly(value);
  if (body === undefined) throw new TypeError(`a body must be text, bytes or a JSON value, not ${typeof value}`);
  return body;
}

/**
 * Throws for a value that would name a queue "undefined" or "[object Object]".
 *
 * @template T
 * @param {T} value
 */
function queueName(value) {
  const isName =
    typeof value === 'string' ||
    (value != null && typeof value !== 'function' && !/^\[object \w+\]$/.test(String(value)));
  if (!isName) throw new TypeError(`${typeof value === 'function' ? 'a function' : value} is no name of a queue`);
  return value;
}

/** @param {import('./index.d.ts').Backoff | undefined} value */
const backoff = (value) =>
  value === undefined || typeof value === 'string' ? value : [value].flat().map(duration).join('..');

/**
 * The options of ADDJOB, except for attributes.
 *
 * @param {import('./index.d.ts').AddOptions} options
 */
function jobOptions(options) {
  refuseRerun(options);
  /** @type {Word[]} */
  const words = [];
  /** @type {<T>(name: string, value: T | undefined, format?: (value: T) => Word) => void} */
  const add = (name, value, format) => {
    if (value !== undefined) words.push(name, format ? format(value) : /** @type {Word} */ (value));
  };
  add('DELAY', options.delay, duration);
  add('RETRY', options.retry, duration);
  add('TTL', options.ttl, duration);
  add('WINDOW', options.window, duration);
  add('KEEP', options.keep, duration);
  add('PREPARED', options.prepared, duration);
  add('AT', options.at, (at) => new Date(at).toISOString());
  add('REPLICATE', options.replicate);
  add('MAXLEN', options.maxLength);
  add('DEDUP', options.key);
  add('PRIORITY', options.priority);
  add('COST', options.cost);
  add('GROUP', options.group);
  add('MAXDELIVERIES', options.maxDeliveries);
  add('BACKOFF', backoff(options.backoff));
  words.push(...(Reflect.get(options, TASK_WORDS) ?? []));
  if (options.barrier) words.push('BARRIER');
  if (options.replace) words.push('REPLACE');
  add('MAXWAIT', options.maxWait, duration);
  if (options.asynchronous) words.push('ASYNC');
  if (options.sync) words.push('SYNC');
  return words;
}

/**
 * Only a plain ADDJOB takes RERUN.
 *
 * @param {{ rerun?: boolean }} options
 */
function refuseRerun({ rerun }) {
  if (rerun) throw new TypeError('rerun is for a single job, and not for batches, successors or schedules');
}

/** @param {{ attributes?: Record<string, string> }} options */
function attributeOptions({ attributes }) {
  return Object.entries(given(attributes)).flatMap(([name, value]) =>
    value === undefined ? [] : ['ATTR', name, value],
  );
}

/**
 * The words of CRON SET after the name. CRON DECLARE takes them without a queue.
 *
 * @param {Record<string, any>} options
 * @param {unknown} body
 * @returns {Word[]}
 */
function scheduleWords({ cron, every, tz, queue, missed, ...options }, body) {
  const words = cron === undefined ? ['EVERY', duration(every)] : [cron];
  if (tz !== undefined) words.push('TZ', tz);
  if (queue !== undefined) words.push('QUEUE', queueName(queue));
  words.push('BODY', encodeBody(body));
  if (missed !== undefined) words.push('MISSED', missed);
  return [...words, ...jobOptions(options), ...attributeOptions(options)];
}

/** The QCONF fields for which a number means milliseconds. */
const DURATION_FIELDS = new Set([
  'retry',
  'ttl',
  'backoff',
  'dead-ttl',
  'working-limit',
  'keep',
  'aging',
  'burst',
  'idle-delete',
]);

/** `maxDeliveries` becomes `max-deliveries`. @param {string} name */
const policyField = (name) => name.replace(/[A-Z]/g, (letter) => `-${letter.toLowerCase()}`);

/** `max-deliveries` becomes `maxDeliveries`. @param {string} field */
const policyName = (field) => field.replace(/-(.)/g, (_, letter) => letter.toUpperCase());

/** @param {import('./index.d.ts').Policy} policy */
function policyOptions(policy) {
  return Object.entries(policy).flatMap(([name, value]) => {
    const field = policyField(name);
    if (value === undefined) return [];
    if (typeof value === 'boolean') return [field, value ? 'yes' : 'no'];
    if (Array.isArray(value)) return [field, value.map(duration).join('..')];
    return [field, typeof value === 'number' && DURATION_FIELDS.has(field) ? duration(value) : value];
  });
}

module.exports = {
  duration,
  textOrBytes,
  encodeBody,
  queueName,
  jobOptions,
  refuseRerun,
  attributeOptions,
  scheduleWords,
  policyField,
  policyName,
  policyOptions,
};
