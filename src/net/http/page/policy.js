// A queue's policy and bindings, and the traffic of topics.

import { remember, speed } from './plots.js';
import { cell, fill, queueLink, setText } from './tables.js';
import { coded, count, counted, decoded, make, rate, shown } from './words.js';

/** @typedef {import('./tables.js').Name} Name */
/** @typedef {{ queue: Name, filter: Name, waiting: number | null, in: number | null }} Subscription */
/** @typedef {{ name: Name, published: number, bindings: Subscription[] }} Topic */

export const topicsPath = 'api/topics';

/**
 * @param {string} queue Percent-encoded.
 * @returns {string}
 */
export const path = (queue) => `api/policy?name=${queue}`;

/**
 * @param {Name} filter
 * @returns {Element}
 */
const filterCell = (filter) => (filter === '' ? cell('filter', 'soft', 'all jobs') : cell('filter', 'mono wrap', shown(filter)));

/**
 * @param {{ fields: { field: string, value: Name, source: Name }[], bindings: { topic: Name, queue: Name, filter: Name }[] }} policy
 * @param {string} queue Percent-encoded.
 */
export function draw({ fields, bindings }, queue) {
  setText('policy-title', `Policy of ${shown(decoded(queue))}`);
  const set = fields.filter(({ source }) => source !== 'default');
  const example = make('code', {}, 'QCONF SET');
  fill('policy', set.map(({ field, value, source }) =>
    make('tr', {}, cell('', 'name', field), cell('', 'mono', shown(value)), cell('', 'soft', shown(source)))),
  'All fields have their defaults. ', example, ' changes them.');
  const defaults = fields.filter(({ source }) => source === 'default');
  document.getElementById('defaults')?.replaceChildren(...defaults.map(({ field, value }) =>
    make('div', {}, make('dt', {}, field), make('dd', { class: 'mono' }, shown(value)))));
  fill('bindings', bindings.map((binding) =>
    make('tr', {}, cell('topic', '', queueLink(binding.topic)), cell('queue', '', queueLink(binding.queue)), filterCell(binding.filter))),
  'This queue is neither a topic nor bound to one.');
}

/**
 * The growth of a counter per second since the last refresh.
 * @param {string} key
 * @param {number} now
 * @param {number | null} value
 * @returns {string}
 */
function rateOf(key, now, value) {
  return value === null ? '–' : rate(speed(remember(key, { at: now, value }), 'value'));
}

/** @param {{ now: number, total: number, topics: Topic[] }} list */
export function drawTopics({ now, total, topics }) {
  const rows = topics.flatMap((topic) => topic.bindings.map((binding, index) => {
    const rowspan = topic.bindings.length;
    const head = index > 0 ? [] : [
      cell('', 'name', queueLink(topic.name)),
      cell('published / s', 'number', rateOf(`topic ${coded(topic.name)}`, now, topic.published)),
    ];
    head.forEach((element) => element.setAttribute('rowspan', String(rowspan)));
    return make('tr', {}, ...head,
      cell('queue', '', queueLink(binding.queue)),
      filterCell(binding.filter),
      cell('in / s', 'number', rateOf(`bound ${coded(binding.queue)}`, now, binding.in)),
      cell('waiting', 'number', binding.waiting === null ? '–' : count(binding.waiting)));
  }));
  fill('topics', rows, 'There are no topics. This creates one: ', make('code', {}, 'disque QBIND orders invoices'));
  setText('topics-shown', topics.length < total ? `${count(topics.length)} of ${counted(total, 'topic')}` : counted(total, 'topic'));
}
