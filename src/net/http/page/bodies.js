// Shows the bodies and results of tasks without the markers that the packages add (docs/internals/workers.md).

import { shown } from './words.js';

/** @typedef {import('./tables.js').Name} Name */

const BARRIER = '{"$barrier":true}';
const NO_RESULT = '$disque.no-result ';
/** The key that names an object's unset fields. In a list of jobs, its value may be cut off. */
const UNSET_KEY = /(?:, ?|(?<=\{))"\$disque\.unset": ?\[(?:"(?:[^"\\]|\\.)*(?:"|$)|[, ])*(?:\]|$)/g;

/** @type {(value: Name) => string} */
const withoutMarkers = (value) => value && shown(value).replace(UNSET_KEY, '').replaceAll('" \t :', '":');

/**
 * Returns a job's body, or only the arguments if it is a callback.
 * @param {{ body: Name, retained_body: Name | null, callback_data: Name | null }} job
 * @returns {string}
 */
export function bodyText({ body, retained_body, callback_data }) {
  const stored = retained_body ?? body;
  return stored === BARRIER ? '(the end of its group)' : withoutMarkers(callback_data ?? stored);
}

/**
 * @param {Name} result
 * @returns {string}
 */
export function resultText(result) {
  const text = withoutMarkers(result);
  return text.startsWith(NO_RESULT) ? `not stored: ${text.slice(NO_RESULT.length)}` : text;
}
