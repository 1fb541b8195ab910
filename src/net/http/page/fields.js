// The optional fields of a job, as people read them.

import { clock, shown, span } from './words.js';

/** @typedef {import('./tables.js').Name} Name */

const DURATIONS = ['keep', 'window', 'max-wait'];

/**
 * A point in time with its distance from now.
 * @param {number} time
 * @param {number} now
 * @returns {string}
 */
export const moment = (time, now) => `${clock(time)}, ${span(Math.max(0, now - time))} ago`;

/**
 * A point in time in UTC, and in the browser's time zone if that differs.
 * @param {number} time
 * @returns {string}
 */
export function withLocalTime(time) {
  const offset = new Date(time).getTimezoneOffset() * 60000;
  const zone = Intl.DateTimeFormat().resolvedOptions().timeZone;
  return offset === 0 ? clock(time) : `${clock(time)}, ${clock(time - offset).replace('UTC', zone)}`;
}

/**
 * @param {Record<string, Name>} letter
 * @param {number} now
 * @returns {[string, string][]}
 */
function deadLetterRows({ from, reason, deliveries, added, ...others }, now) {
  return [
    ['Reason', shown(reason ?? '–')],
    ['Deliveries', shown(deliveries ?? '–')],
    ['Original queue', shown(from ?? '–')],
    ['First added', Number(added) > 0 ? moment(Number(added), now) : '–'],
    ...Object.entries(others).map(
      ([name, value]) => /** @type {[string, string]} */ ([`Original ${name}`, shown(value)]),
    ),
  ];
}

/**
 * The labels and texts of one field.
 * @param {string} name
 * @param {number | Name | [Name, Name][]} value
 * @param {number} now
 * @returns {[string, string][]}
 */
export function fieldRows(name, value, now) {
  const label = name[0].toUpperCase() + name.slice(1).replaceAll('-', ' ');
  if (Array.isArray(value)) {
    if (name === 'dead-letter') return deadLetterRows(Object.fromEntries(value), now);
    return [[label, value.map((pair) => pair.map(shown).join(' = ')).join(', ')]];
  }
  if (typeof value !== 'number') return [[label, shown(value)]];
  if (name === 'prepared') return [['Status check', `after ${span(value)} without a commit`]];
  if (name === 'if-succeeded') return [['Runs', 'only if all members have succeeded']];
  if (name === 'barrier' || name === 'redriven') return [[label, 'yes']];
  if (name === 'ended-at') return [[label, moment(value, now)]];
  return [[label, DURATIONS.includes(name) ? span(value) : String(value)]];
}
