// Writes and reads the column `job` of the outbox. docs/internals/workers.md specifies this stored format.

'use strict';

const { isUtf8 } = require('node:buffer');
const { randomBytes } = require('node:crypto');

const { jobOptions, textOrBytes } = require('../words.js');
const { unmetRequirement } = require('./limits.js');

/**
 * @typedef {import('../tasks/options.js').Options} Options
 * @typedef {{ body: string, options: Options, after?: import('../after.js').After }} NewJob With the options that the application has stated.
 * @typedef {Required<NewJob> & { token: string }} StoredJob
 * @typedef {{ isValid: (stored: any) => boolean, write: (value: any) => unknown, read?: (stored: any) => unknown, name?: string }} Codec
 */

const VERSION = 1;

/** Returns what the client would send for a value, or nothing if that is not UTF-8. @param {unknown} value */
function toText(value) {
  const bytes = Buffer.from(textOrBytes(value) ?? String(value));
  return isUtf8(bytes) ? bytes.toString() : undefined;
}

/** @param {unknown} value */
const isText = (value) => typeof value === 'string';
/** @param {unknown} values */
const areTexts = (values) => Array.isArray(values) && values.every(isText);
/** @param {unknown} value */
const isObject = (value) => Object(value) === value && !Array.isArray(value);

/** The server takes 64 bits, and JSON keeps 53. No limit is so high that the difference matters. @param {number} number */
const capped = (number) => (number < 2 ** 63 ? Math.min(number, Number.MAX_SAFE_INTEGER) : number);

/** @type {Codec} */
const DURATION = {
  isValid: (ms) => Number.isSafeInteger(ms) && ms >= 0,
  write: (ms) => (ms > 0 ? Math.max(1, capped(Math.round(ms))) : 0),
};
const INTEGER = { isValid: Number.isSafeInteger, write: (/** @type {unknown} */ value) => capped(Number(value)) };
const FLAG = { isValid: (/** @type {unknown} */ value) => typeof value === 'boolean', write: Boolean };
const TEXT = { isValid: isText, write: toText };

/** @type {Record<string, Codec>} By stored name. `name` is that in `add`, if it differs. */
const OPTIONS = {
  delay: DURATION,
  retry: DURATION,
  ttl: DURATION,
  window: DURATION,
  keep: DURATION,
  max_wait: { ...DURATION, name: 'maxWait' },
  replicate: INTEGER,
  priority: INTEGER,
  cost: INTEGER,
  max_len: { ...INTEGER, name: 'maxLength' },
  max_deliveries: { ...INTEGER, name: 'maxDeliveries' },
  sync: FLAG,
  replace: FLAG,
  rerun: FLAG,
  if_succeeded: { ...FLAG, name: 'onlyIfSucceeded' },
  key: TEXT,
  group: TEXT,
  backoff: { isValid: isText, write: (backoff) => jobOptions({ backoff })[1] },
  after: { isValid: areTexts, write: (ids) => ids },
  at: { isValid: Number.isSafeInteger, write: (at) => new Date(at).getTime(), read: (ms) => new Date(ms) },
  attributes: {
    isValid: (pairs) => isObject(pairs) && areTexts(Object.values(pairs)),
    write: (pairs) =>
      Object.fromEntries(
        Object.entries(pairs).flatMap(([name, value]) => (value == null ? [] : [[toText(name), toText(value)]])),
      ),
  },
};

/**
 * Throws a `TypeError` for a job that cannot go through the outbox.
 *
 * @param {string} queue
 * @param {NewJob} job
 */
function encodeJob(queue, { body, options: stated, after }) {
  /** @type {Options} A sender of an earlier release can read a row without the option. */
  const options = { ...stated, onlyIfSucceeded: after?.onlyIfSucceeded || undefined };
  check(queue, options);
  /** @type {Options} */
  const stored = {};
  for (const [storedName, { name = storedName, write, isValid }] of Object.entries(OPTIONS)) {
    stored[storedName] = options[name] == null ? options[name] : write(options[name]);
    if (options[name] != null && !isValid(stored[storedName])) throw new TypeError(`the option ${name} is invalid`);
  }
  for (const [storedName, { name = storedName }] of Object.entries(OPTIONS)) {
    const requirement = unmetRequirement(storedName, stored);
    if (requirement) throw new TypeError(`the option ${name} must ${requirement}`);
  }
  const token = randomBytes(12).toString('base64url');
  return JSON.stringify({ version: VERSION, token, body, options: stored, members: after?.ids });
}

/**
 * Throws a `TypeError` unless it understands the version and every option.
 *
 * @param {string} text
 * @returns {StoredJob}
 */
function decodeJob(text) {
  try {
    const { version, token, body, options, members } = JSON.parse(text);
    if (version !== VERSION) throw new Error(`it has version ${version}, and this package reads version ${VERSION}`);
    if (!(token && areTexts([token, body]) && (members === undefined || areTexts(members)) && isObject(options)))
      throw new Error('its token, body, options or members are invalid');
    const { after, onlyIfSucceeded, ...others } = Object.fromEntries(Object.entries(options).map(readOption));
    const ids = [...new Set([...(after ?? []), ...(members ?? [])])];
    return { token, body, options: others, after: { ids, onlyIfSucceeded } };
  } catch (cause) {
    throw new TypeError(`the row is unreadable: ${/** @type {Error} */ (cause).message}`, { cause });
  }
}

/** @param {[string, unknown]} option */
function readOption([storedName, stored]) {
  if (!Object.hasOwn(OPTIONS, storedName) || !(stored === null || OPTIONS[storedName].isValid(stored)))
    throw new Error(`the option ${storedName} is invalid`);
  const { name = storedName, read } = OPTIONS[storedName];
  return [name, read && stored !== null ? read(stored) : stored];
}

/** @type {(queue: string, options: Options) => void} */
function check(queue, { prepared, asynchronous, barrier, retry, key, window, replace }) {
  const conflicts = { prepared: prepared != null, asynchronous, barrier, 'a lease of 0': Number(retry ?? 1) === 0 };
  const [conflict] = Object.entries(conflicts).find(([, isGiven]) => isGiven) ?? [];
  if (conflict) throw new TypeError(`the outbox cannot be combined with ${conflict}`);
  if (key == null && (replace || window != null)) throw new TypeError('window and replace need a key');
  if (queue.includes('\0')) throw new TypeError('the outbox cannot store a queue name with a NUL character');
}

module.exports = { encodeJob, decodeJob };
