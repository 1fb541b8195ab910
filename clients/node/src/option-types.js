// The types of options. A wrong one is refused, because coercion would make `'false'` true, and a `Date` a delay of decades.

'use strict';

/** @typedef {keyof typeof TYPES} OptionType */

/** @type {(value: unknown) => boolean} */
const isNumber = (value) => typeof value === 'number' && !Number.isNaN(value);

const MAX_COST = 2 ** 32 - 1;

/** @satisfies {Record<string, { text: string, accepts: (value: unknown) => boolean }>} */
const TYPES = {
  number: { text: 'a number', accepts: isNumber },
  cost: {
    text: `a whole number from 0 to ${MAX_COST}`,
    accepts: (value) => Number.isInteger(value) && Number(value) >= 0 && Number(value) <= MAX_COST,
  },
  boolean: { text: 'true or false', accepts: (value) => typeof value === 'boolean' },
  text: { text: 'text', accepts: (value) => typeof value === 'string' },
  // A database's ID may be a number, or an object with its own `toString`.
  name: {
    text: 'text',
    accepts: (value) => !['boolean', 'function'].includes(typeof value) && !/^\[object \w+\]$/.test(String(value)),
  },
  record: { text: 'an object', accepts: (value) => Object.prototype.toString.call(value) === '[object Object]' },
  backoff: {
    text: 'a number, or a list of two',
    accepts: (value) => typeof value === 'string' || [value].flat().every(isNumber),
  },
  signal: { text: 'an AbortSignal', accepts: (value) => typeof Object(value).aborted === 'boolean' },
  tls: { text: 'true, false or an object', accepts: (value) => ['boolean', 'object'].includes(typeof value) },
};

/** @type {[OptionType, string][]} Options that are missing here have checks of their own. */
const NAMES = [
  [
    'number',
    `timeout enqueueTimeout delay retry lease ttl window maxWait keep prepared every replicate maxDeliveries maxAttempts maxLength
    priority count token poolSize maxBlocking connectTimeout replyTimeout rounds refresh grace renewInterval deployWindow`,
  ],
  ['boolean', 'asynchronous sync replace rerun barrier onlyIfSucceeded dead json overlap eager discard batch'],
  ['cost', 'cost'],
  ['text', 'cron tz missed direction'],
  ['name', 'key group'],
  ['record', 'attributes'],
  ['backoff', 'backoff'],
  ['signal', 'signal'],
  ['tls', 'tls'],
];
const TYPE_OF = new Map(NAMES.flatMap(([type, names]) => names.split(/\s+/).map((name) => [name, type])));

/**
 * The error does not quote a value that may be secret.
 *
 * @param {string} name
 * @param {unknown} value
 * @param {OptionType} [type]
 * @param {string} [subject] What has the value, if that is not the option itself.
 */
function refuseWrongType(name, value, type = TYPE_OF.get(name), subject = undefined) {
  if (type === undefined || TYPES[type].accepts(value)) return;
  const isPlain = typeof value === 'number' ? type === 'cost' || Number.isNaN(value) : value == null;
  const found = isPlain ? value : `a value of the type ${Object(value).constructor?.name ?? 'Object'}`;
  throw new TypeError(`${subject ?? `the option '${name}'`} must be ${TYPES[type].text}, not ${found}`);
}

module.exports = { MAX_COST, refuseWrongType };
