// The connections of all nodes that fetch jobs.

import { cell, fill, queueLink, setText } from './tables.js';
import { coded, count, counted, decoded, make, shown, span } from './words.js';

/** @typedef {import('./tables.js').Name} Name */
/**
 * @typedef {object} Worker Durations are in milliseconds.
 * @property {string} node
 * @property {string} address
 * @property {string} name
 * @property {Name | null} user
 * @property {number} connected
 * @property {boolean} waiting
 * @property {Name[]} queues
 * @property {number | null} last_delivery
 * @property {{ id: string, queue: Name, for: number } | null} job Its latest job that is still in flight.
 */

/**
 * @param {string | null} queue Percent-encoded.
 * @returns {string}
 */
export const path = (queue) => (queue === null ? 'api/workers' : `api/workers?queue=${queue}`);

/**
 * @param {Worker} worker
 * @returns {Element}
 */
function row(worker) {
  const { job } = worker;
  const queues = worker.queues.flatMap((queue) => [', ', queueLink(queue)]).slice(1);
  return make('tr', {},
    cell('', 'name', worker.name || worker.address),
    cell('', job ? 'good' : 'soft', job ? 'busy' : worker.waiting ? 'waiting' : 'idle'),
    cell('queues', 'wrap', ...(queues.length > 0 ? queues : ['–'])),
    cell('job', '', job ? make('a', { href: `#job=${coded(job.id)}` }, `${shown(job.queue)}, for ${span(job.for)}`) : '–'),
    cell('last delivery', 'number', worker.last_delivery === null ? '–' : `${span(worker.last_delivery)} ago`),
    cell('address', 'mono', worker.address),
    cell('user', '', shown(worker.user ?? 'default')),
    cell('node', 'mono', worker.node.slice(0, 8)),
    cell('connected', 'number', span(worker.connected)));
}

/**
 * @param {{ workers: Worker[], truncated: boolean, silent: number }} list
 * @param {string | null} queue Percent-encoded.
 */
export function draw({ workers, truncated, silent }, queue) {
  setText('workers-title', queue === null ? 'Workers' : `Workers of ${shown(decoded(queue))}`);
  workers.sort((a, b) => a.name.localeCompare(b.name, 'en', { numeric: true }) || a.address.localeCompare(b.address));
  fill('workers', workers.map(row), 'No worker is connected. A connection is listed once it has sent GETJOB.');
  const busy = workers.filter((worker) => worker.job !== null).length;
  const summary = `${truncated ? 'The first ' : ''}${counted(workers.length, 'worker')}, ${count(busy)} busy`;
  setText('workers-shown', silent > 0 ? `${summary}. ${counted(silent, 'node')} did not report.` : summary);
}
