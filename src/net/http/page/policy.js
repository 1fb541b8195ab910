// A queue's policy and bindings, and the traffic of topics.

import { button, editPolicy, setPolicy, withoutMarkdown } from './forms.js';
import { question } from './orders.js';
import { patch } from './patch.js';
import { cell, fill, queueLink, queueName, setText } from './tables.js';
import { clock, count, counted, decoded, make, rate, shown } from './words.js';

/** @typedef {import('./tables.js').Name} Name */
/** @typedef {{ queue: Name, filter: Name, waiting: number | null, rate: number | null }} Subscription */
/** @typedef {{ name: Name, rate: number | null, bindings: Subscription[] }} Topic */

export const topicsPath = 'api/topics';

const HIDDEN_BINDINGS = 'Bindings are shown only to users who may run QBINDINGS, and may also write to the topic.';

/**
 * @param {string} queue Percent-encoded.
 * @returns {string}
 */
export const path = (queue) => `api/policy?name=${queue}`;

/**
 * @param {Name} filter
 * @returns {Element}
 */
const filterCell = (filter) =>
  filter === '' ? cell('filter', 'soft', 'all jobs') : cell('filter', 'mono wrap', shown(filter));

/** @typedef {{ field: string, value: Name, source: Name, help: string, unit: string, default: Name, ignored: boolean, may_set: boolean }} PolicyField */

/**
 * Setting `purged-until` deletes jobs, which the job list does after a confirmation.
 * @param {PolicyField} row
 * @returns {boolean}
 */
const isEditable = ({ field, may_set }) => may_set && field !== 'purged-until';

/**
 * @param {PolicyField} row
 * @returns {string}
 */
const valueText = ({ field, value }) =>
  field === 'purged-until' && Number(value) > 0 ? clock(Number(value)) : shown(value);

/**
 * @param {PolicyField} row
 * @returns {string}
 */
const sourceText = ({ source }) =>
  shown(source).replace(
    /^paused until (\d+): /,
    (/** @type {string} */ _, /** @type {string} */ end) => `paused until ${clock(Number(end))}, for `,
  );

/** @type {(row: PolicyField) => boolean} */
const isLimitName = ({ field, value }) => field === 'limit' && value !== 'none';

/**
 * Edit, and Reset for a value that the queue does not inherit from a prefix.
 * @param {Name} queue
 * @param {PolicyField} row
 * @param {() => void} refresh
 * @returns {Element[]}
 */
function policyButtons(queue, row, refresh) {
  const reset = () =>
    question(
      `Remove the ${row.field} of ${queueName(queue)} on all nodes? A prefix's value or the default then applies.`,
      'Reset',
      () => setPolicy(queue, row, null, refresh),
    );
  const isOwn = shown(row.source) === `set for ${shown(queue)}`;
  return [
    button('Edit', `edit-${row.field}`, () => editPolicy(queue, row, refresh)),
    ...(isOwn ? [button('Reset', `reset-${row.field}`, reset)] : []),
  ];
}

/**
 * @param {{ fields: PolicyField[], bindings: { topic: Name, queue: Name, filter: Name }[], hides_bindings: boolean }} policy
 * @param {string} queue Percent-encoded.
 * @param {() => void} refresh
 */
export function draw({ fields, bindings, hides_bindings }, queue, refresh) {
  const name = decoded(queue);
  setText('policy-title', `Policy of ${queueName(name)}`);
  fill(
    'policy',
    fields
      .filter(({ source }) => source !== 'default')
      .map((row) =>
        make(
          'tr',
          { 'data-key': row.field, title: withoutMarkdown(row.help) },
          cell('', 'name', row.field),
          cell('', 'mono wrap', isLimitName(row) ? queueLink(row.value) : valueText(row)),
          cell(
            '',
            'soft wrap',
            sourceText(row),
            ...(row.ignored ? [' ', make('span', { class: 'badge warn' }, 'no effect on a topic')] : []),
          ),
          cell('', 'buttons', ...(isEditable(row) ? policyButtons(name, row, refresh) : [])),
        ),
      ),
    `All fields have their defaults.${fields.some(isEditable) ? ' Click a value below to change it.' : ''}`,
  );
  patch(
    document.getElementById('defaults'),
    ...fields
      .filter(({ source }) => source === 'default')
      .map((row) => {
        const value = isEditable(row)
          ? button(shown(row.value), `edit-${row.field}`, () => editPolicy(name, row, refresh))
          : shown(row.value);
        return make(
          'div',
          { 'data-key': row.field, title: withoutMarkdown(row.help) },
          make('dt', {}, row.field),
          make('dd', { class: 'mono' }, value),
        );
      }),
  );
  fill(
    'bindings',
    bindings.map((binding) =>
      make(
        'tr',
        { 'data-key': JSON.stringify([binding.topic, binding.queue]) },
        cell('topic', 'wrap', queueLink(binding.topic)),
        cell('queue', 'wrap', queueLink(binding.queue)),
        filterCell(binding.filter),
      ),
    ),
    hides_bindings ? HIDDEN_BINDINGS : 'This queue is neither a topic nor bound to one.',
  );
}

/** @param {{ total: number, topics: Topic[] }} list */
export function drawTopics({ total, topics }) {
  const rows = topics.flatMap((topic) => {
    const head = [cell('', 'name', queueLink(topic.name)), cell('published / s', 'number', rate(topic.rate))];
    if (topic.bindings.length === 0) {
      const note = make('td', { class: 'soft wrap', colspan: 4 }, HIDDEN_BINDINGS);
      return [make('tr', { 'data-key': JSON.stringify([topic.name]) }, ...head, note)];
    }
    head.forEach((element) => element.setAttribute('rowspan', String(topic.bindings.length)));
    return topic.bindings.map((binding, index) =>
      make(
        'tr',
        { 'data-key': JSON.stringify([topic.name, binding.queue]) },
        ...(index > 0 ? [] : head),
        cell('queue', '', queueLink(binding.queue)),
        filterCell(binding.filter),
        cell('in / s', 'number', rate(binding.rate)),
        cell('waiting', 'number', binding.waiting === null ? '–' : count(binding.waiting)),
      ),
    );
  });
  fill('topics', rows, 'There are no topics. This creates one: ', make('code', {}, 'disque QBIND orders invoices'));
  setText(
    'topics-shown',
    topics.length < total ? `${count(topics.length)} of ${counted(total, 'topic')}` : counted(total, 'topic'),
  );
}
