// The page of a limit: its values, its use by task and by customer, and the queues that wait for it.

import { patch } from './patch.js';
import { pauseButtons, pauseFacts } from './pauses.js';
import { cell, fill, queueLink, queueName, setText } from './tables.js';
import { coded, count, counted, el, make, shown, span } from './words.js';

/** @typedef {import('./tables.js').Name} Name */
/** @typedef {{ name: Name, running: number, calls: number, cost: number, waiting: number }} Use */
/**
 * The fields of LIMIT GET.
 * @typedef {object} Limit
 * @property {string} rate
 * @property {string} cost_rate
 * @property {number} in_flight
 * @property {number} burst
 * @property {number} weight
 * @property {number} rate_level
 * @property {number} cost_level
 * @property {number} running
 * @property {number} calls
 * @property {number} cost
 * @property {number} active_queues
 * @property {number} waiting_queues
 * @property {Use[]} queues
 */

/** @type {(queue: string) => string} */
export const path = (queue) => `api/limit?name=${queue}`;

/** @type {(name: Name) => string} */
export const addressOfLimit = (name) => `#queue=${coded(name)}&limit`;

/** @type {(name: Name) => Element} */
export const limitLink = (name) => make('a', { href: addressOfLimit(name), 'data-key': coded(name) }, queueName(name));

/** @type {(links: Element[]) => (string | Element)[]} */
const listed = (links) => links.flatMap((link) => [', ', link]).slice(1);

/**
 * Names the shared limits below the list of queues.
 * @param {Name[]} names
 */
export function drawNames(names) {
  el('limits')?.toggleAttribute('hidden', names.length === 0);
  patch(el('limits'), 'Shared limits: ', ...listed(names.map(limitLink)));
}

/**
 * @param {Limit} limit
 * @returns {Element[]}
 */
function valueRows(limit) {
  /** @type {(level: number) => string} */
  const saved = (level) => (level < 0 ? `${count(-level)} in debt` : `${count(level)} saved up`);
  /** @type {(field: string, value: string | number, use: string, level?: number) => Element} */
  const row = (field, value, use, level) => {
    const isSet = !/^0\b/.test(String(value));
    return make(
      'tr',
      { 'data-key': field },
      cell('', 'name', field),
      cell('value', isSet ? 'mono' : 'soft', isSet ? String(value) : 'unlimited'),
      cell('use', 'wrap', use),
      cell('', (level ?? 0) < 0 ? 'bad' : 'soft', isSet && level !== undefined ? saved(level) : ''),
    );
  };
  return [
    row('rate', limit.rate, `${counted(limit.calls, 'call')} in the last minute`, limit.rate_level),
    row('cost-rate', limit.cost_rate, `a cost of ${count(limit.cost)} in the last minute`, limit.cost_level),
    row('in-flight', limit.in_flight, `${counted(limit.running, 'call')} running`),
  ];
}

/**
 * Returns a row for each part of the names, with the sums of its queues. The most costly comes first.
 * @param {Use[]} queues
 * @param {(task: string, key: string | undefined) => string} partOf
 * @param {(part: string) => string | Element} label
 * @returns {Element[]}
 */
function useRows(queues, partOf, label) {
  /** @type {Map<string, Use[]>} */
  const parts = new Map();
  for (const queue of queues) {
    const [task, key] = shown(queue.name).split(/\/(.*)/s);
    parts.set(partOf(task, key), [...(parts.get(partOf(task, key)) ?? []), queue]);
  }
  /** @type {(uses: Use[], field: 'running' | 'calls' | 'cost') => number} */
  const sum = (uses, field) => uses.reduce((total, use) => total + use[field], 0);
  return Array.from(parts)
    .sort(([, a], [, b]) => sum(b, 'cost') - sum(a, 'cost'))
    .map(([part, uses]) => {
      const waiting = uses.filter((use) => use.waiting > 0).map(({ name }) => queueLink(name));
      return make(
        'tr',
        { 'data-key': part },
        cell('', 'name wrap', label(part)),
        .../** @type {const} */ (['running', 'calls', 'cost']).map((field) =>
          cell(field, 'number', count(sum(uses, field))),
        ),
        cell('waiting', 'wrap', ...(waiting.length > 0 ? listed(waiting) : ['–'])),
      );
    });
}

/**
 * @param {{ limit: Limit | null, tasks: Name[] }} usage
 * @param {{ queue: import('./pauses.js').Queue & { may: { pause: boolean } }, nodes: number, now: number }} figures
 * @param {() => void} refresh
 */
export function draw({ limit, tasks }, { queue, nodes, now }, refresh) {
  const [root] = shown(queue.name).split('/');
  setText('limit-title', `Limit ${queueName(queue.name)}`);
  const facts = limit === null ? [] : [`burst ${span(limit.burst)}`, `weight ${count(limit.weight)}`];
  const users = tasks.length > 0 ? ['shared by ', ...listed(tasks.map(queueLink)), facts.length > 0 ? ' · ' : ''] : [];
  patch(
    el('limit-facts'),
    make('p', { class: 'soft' }, ...pauseFacts(queue, nodes, now), ...users, facts.join(' · ')),
    ...(queue.may.pause ? [pauseButtons(queue, refresh)] : []),
  );
  fill('limit', limit === null ? [] : valueRows(limit), 'This name has no rate, cost-rate or in-flight of its own.');
  const [queues, unused] = [limit?.queues ?? [], 'No queue has used it in the last minute.'];
  const isPartitioned = (/** @type {string} */ task) => queues.some(({ name }) => shown(name).startsWith(`${task}/`));
  const byTask = useRows(
    queues,
    (task) => task,
    (task) => queueLink(isPartitioned(task) ? `${task}/*` : task),
  );
  fill('limit-tasks', byTask, unused);
  // A task without partitions is one customer.
  const byCustomer = useRows(
    queues,
    (task, key) => (key === undefined ? task : `${root}/${key}`),
    (name) => (name.includes('/') ? limitLink(name) : queueLink(name)),
  );
  fill('limit-customers', byCustomer, unused);
  const [active, waiting] = [limit?.active_queues ?? 0, limit?.waiting_queues ?? 0];
  const rest = queues.length < active ? ` The tables cover ${count(queues.length)} of them.` : '';
  setText('limit-shown', `${counted(active, 'active queue')}, ${count(waiting)} waiting.${rest}`);
}
