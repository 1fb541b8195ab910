// The server's rules for the options of a job. The outbox applies them before its INSERT, because the server sees the job only
// after the commit. tests/clients/outbox/test_options.py compares them with the server.

'use strict';

/** @typedef {import('../tasks/options.js').Options} Options */

/** The server shortens longer durations to this one, in milliseconds. */
const MAX_DURATION = 1000 * (2 ** 31 - 1);
const MAX_NAME_BYTES = 1024;
const MAX_ATTRIBUTES = 16;
const MAX_ATTRIBUTE_BYTES = 4096;
const [FIRST_TIME, LAST_TIME] = [Date.parse('0000-01-01T00:00:00Z'), Date.parse('9999-12-31T23:59:59.999Z')];

/** @type {[spellings: RegExp, milliseconds: number][]} */
const UNITS = [
  [/^(ms|msecs?|milliseconds?)$/i, 1],
  [/^(s|secs?|seconds?)$/i, 1000],
  [/^(m|mins?|minutes?)$/i, 60_000],
  [/^(h|hrs?|hours?)$/i, 3_600_000],
  [/^(d|days?)$/i, 86_400_000],
  [/^(w|weeks?)$/i, 604_800_000],
];
const PART = /(\d+(?:\.\d*)?|\.\d+)[ \t\n\f\r]*([a-z]+)/gi;
const DURATION = new RegExp(`^[+-]?(\\d+|${PART.source}([ \\t\\n\\f\\r]*${PART.source})*)$`, 'i');

/** @typedef {[holds: (stored: any, all: Options) => boolean, requirement: string]} Rule */

/** @type {(min: number, max: number) => Rule} */
const within = (min, max) => [(number) => min <= number && number <= max, `be from ${min} to ${max}`];
/** @type {Rule} */
const NAME = [(text) => text !== '' && Buffer.byteLength(text) <= MAX_NAME_BYTES, `have 1 to ${MAX_NAME_BYTES} bytes`];
/** @type {Rule} */
const POSITIVE = [(number) => number > 0, 'be greater than 0'];

/** @type {Record<string, Rule>} By stored name. */
const RULES = {
  ttl: POSITIVE,
  max_len: POSITIVE,
  replicate: within(1, 2 ** 16 - 1),
  priority: within(-(2 ** 15), 2 ** 15 - 1),
  max_deliveries: within(0, 2 ** 32 - 1),
  key: NAME,
  group: NAME,
  // A TTL must outlast the delay. With `at`, or without a TTL, the server adds the two itself.
  delay: [(ms, { at, ttl }) => ms < MAX_DURATION || at != null || ttl == null, 'be less than 68 years'],
  at: [(ms) => FIRST_TIME <= ms && ms <= LAST_TIME, 'be in a year from 0 to 9999'],
  backoff: [isBackoff, 'be the first and the longest pause, in this order and up to 68 years'],
  attributes: [
    (pairs) =>
      Object.keys(pairs).length <= MAX_ATTRIBUTES &&
      Buffer.byteLength(Object.entries(pairs).flat().join('')) <= MAX_ATTRIBUTE_BYTES,
    `have at most ${MAX_ATTRIBUTES} entries and ${MAX_ATTRIBUTE_BYTES} bytes`,
  ],
};

/**
 * Returns what the server requires of an option, if the option breaks that rule.
 *
 * @param {string} name
 * @param {Options} stored All options, in their stored form.
 */
function unmetRequirement(name, stored) {
  const [holds, requirement] = RULES[name] ?? [];
  return holds && stored[name] != null && !holds(stored[name], stored) ? requirement : undefined;
}

/** @param {string} text */
function isBackoff(text) {
  const at = text.indexOf('..');
  const [first, longest] = (at < 0 ? [text, text] : [text.slice(0, at), text.slice(at + 2)]).map(parseDuration);
  return /^default$/i.test(text) || (first >= 0 && first <= longest && longest <= MAX_DURATION);
}

/** Returns the milliseconds of a text such as `90` or `1h 30m`, or NaN. @param {string} text */
function parseDuration(text) {
  if (!DURATION.test(text)) return NaN;
  if (/\d$/.test(text)) return 1000 * Number(text);
  let [sum, lastUnit] = [0, Infinity];
  for (const [, number, name] of text.matchAll(PART)) {
    const [, unit = Infinity] = UNITS.find(([spellings]) => spellings.test(name)) ?? [];
    if (unit >= lastUnit) return NaN;
    [sum, lastUnit] = [sum + Math.ceil(Number((Number(number) * unit).toFixed(6))), unit];
  }
  return text.startsWith('-') ? -sum : sum;
}

module.exports = { unmetRequirement };
