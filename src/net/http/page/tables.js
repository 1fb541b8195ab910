// What the tables of nodes, workers, topics and policies have in common.

import { patch } from './patch.js';
import { coded, decoded, make, shown } from './words.js';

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
 * Returns a queue's name with the key of its partition decoded. A key that decoding changes is quoted, since another queue
 * may have the decoded name. A key stays encoded if it would be invisible.
 * @param {Name} name
 * @returns {string}
 */
export const queueName = (name) =>
  shown(name).replace(/(?<=\/)(?:[\w-]|%[0-9A-F]{2})+$/, (/** @type {string} */ encoded) => {
    const key = decoded(encoded);
    return typeof key === 'string' && key !== encoded && !/\p{C}/u.test(key) ? `“${key}”` : encoded;
  });

/**
 * Returns the name of the queue that `queueName` shows as `text`. Accepts straight quotes too.
 * @param {string} text
 * @returns {string}
 */
export const queueShownAs = (text) =>
  text.replace(/(?<=\/)[“"](.+)[”"]$/, (_, /** @type {string} */ key) =>
    encodeURIComponent(key).replace(/[!'()*.~]/g, (mark) => `%${mark.charCodeAt(0).toString(16).toUpperCase()}`),
  );

/**
 * Returns whether `name` is that of the queue, or a prefix of it followed by `*`.
 * @param {Name} name
 * @param {Name} queue
 * @returns {boolean}
 */
export const covers = (name, queue) =>
  shown(name).endsWith('*') ? shown(queue).startsWith(shown(name).slice(0, -1)) : coded(name) === coded(queue);

/**
 * A link to a queue or a prefix.
 * @param {Name} name
 * @returns {Element}
 */
export const queueLink = (name) => make('a', { href: `#queue=${coded(name)}` }, queueName(name));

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
