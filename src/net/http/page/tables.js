// What the tables of nodes, workers, topics and policies have in common.

import { patch } from './patch.js';
import { coded, make, shown } from './words.js';

/** @typedef {string | { base64: string }} Name Text, or bytes that are not UTF-8. */

/**
 * A cell. Phones show its label in place of the table's header.
 * @param {string} label
 * @param {string} kind
 * @param {...(string | Element)} content
 * @returns {Element}
 */
export function cell(label, kind, ...content) {
  return make('td', label === '' ? { class: kind } : { 'data-label': label, class: kind }, ...content);
}

/**
 * A link to a queue, or plain text for a pattern.
 * @param {Name} name
 * @returns {Element}
 */
export function queueLink(name) {
  return shown(name).endsWith('*')
    ? make('span', {}, shown(name))
    : make('a', { href: `#queue=${coded(name)}` }, shown(name));
}

/**
 * Updates a table's rows in place.
 * @param {string} id
 * @param {Element[]} rows
 * @param {...(string | Element)} whenEmpty
 */
export function fill(id, rows, ...whenEmpty) {
  const table = /** @type {HTMLTableElement} */ (document.getElementById(id));
  const empty = make('tr', { class: 'empty' }, make('td', { colspan: table.rows[0].cells.length }, ...whenEmpty));
  patch(table.tBodies[0], ...(rows.length > 0 ? rows : [empty]));
}

/**
 * @param {string} id
 * @param {string} text
 */
export function setText(id, text) {
  patch(document.getElementById(id), text);
}
