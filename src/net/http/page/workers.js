// The connections of all nodes that fetch jobs. Those with the same name are one worker, and so are unnamed ones
// of one host that fetch from the same queues.

import { cell, fill, queueLink, queueName, setText } from './tables.js';
import { coded, count, counted, decoded, make, shown, span } from './words.js';

/** @typedef {import('./tables.js').Name} Name */
/**
 * @typedef {object} Connection Durations are in milliseconds.
 * @property {string} node
 * @property {string} address
 * @property {string} name
 * @property {Name | null} user
 * @property {number} connected
 * @property {boolean} waiting
 * @property {Name[]} queues
 * @property {number | null} last_delivery
 * @property {{ id: string, queue: Name, for: number | null } | null} job Its oldest job in flight. Its time is unknown if
 * another connection has fetched it.
 * @property {number} [jobs] How many it has. Older nodes do not say.
 */

const QUEUES_SHOWN = 12;

/**
 * @param {string | null} queue Percent-encoded.
 * @returns {string}
 */
export const path = (queue) => (queue === null ? 'api/workers' : `api/workers?queue=${queue}`);

/** @type {(connection: Connection) => string} */
const hostOf = ({ address }) => address.replace(/:\d+$/, '');

/** @type {(connection: Connection) => string} */
const workerKey = (connection) =>
  JSON.stringify([connection.user, connection.name || [hostOf(connection), connection.queues]]);

/**
 * @param {Connection[]} connections
 * @returns {Connection[][]} Sorted by name.
 */
function byName(connections) {
  /** @type {Map<string, Connection[]>} */
  const workers = new Map();
  connections.sort(
    (a, b) => a.name.localeCompare(b.name, 'en', { numeric: true }) || a.address.localeCompare(b.address),
  );
  for (const connection of connections) {
    const key = workerKey(connection);
    workers.set(key, [...(workers.get(key) ?? []), connection]);
  }
  return Array.from(workers.values());
}

/**
 * @param {Connection[]} connections Those of one worker.
 * @param {boolean} seesAll Whether the user may read all queues. If not, the worker may be busy with other jobs.
 * @returns {Element}
 */
function row(connections, seesAll) {
  const [{ name, address, user }] = connections;
  const [job] = connections
    .flatMap((connection) => connection.job ?? [])
    .sort((a, b) => (b.for ?? Infinity) - (a.for ?? Infinity));
  const jobs = connections.reduce((sum, connection) => sum + (connection.jobs ?? Number(connection.job !== null)), 0);
  const state =
    jobs > 1
      ? `busy, ${count(jobs)} jobs`
      : job
        ? 'busy'
        : connections.some(({ waiting }) => waiting)
          ? 'waiting'
          : seesAll
            ? 'idle'
            : 'none of your jobs';
  const names = new Map(connections.flatMap(({ queues }) => queues.map((queue) => [coded(queue), queue])));
  const all = Array.from(names.values());
  const queues = all
    .slice(0, QUEUES_SHOWN)
    .flatMap((queue) => [', ', queueLink(queue)])
    .slice(1);
  const rest = all.slice(QUEUES_SHOWN);
  if (rest.length > 0)
    queues.push(make('span', { title: rest.map(queueName).join('\n') }, ` and ${count(rest.length)} more`));
  const deliveries = connections.flatMap((connection) => connection.last_delivery ?? []);
  const addresses = make(
    'span',
    { title: connections.map((connection) => connection.address).join('\n') },
    count(connections.length),
  );
  return make(
    'tr',
    { 'data-key': workerKey(connections[0]) },
    cell('', 'name', make('span', { title: name }, name || `unnamed, on ${hostOf(connections[0])}`)),
    cell('', job ? 'good' : 'soft', state),
    cell('queues', 'wrap', ...(queues.length > 0 ? queues : ['–'])),
    cell(
      'job',
      '',
      job
        ? make(
            'a',
            { href: `#job=${coded(job.id)}` },
            `${queueName(job.queue)}${job.for === null ? '' : `, for ${span(job.for)}`}`,
          )
        : '–',
    ),
    cell('last delivery', 'number', deliveries.length === 0 ? '–' : `${span(Math.min(...deliveries))} ago`),
    cell('connections', 'mono', connections.length === 1 ? address : addresses),
    cell('user', '', shown(user ?? 'default')),
    cell('node', 'mono wrap', Array.from(new Set(connections.map(({ node }) => node.slice(0, 8)))).join(', ')),
    cell('connected', 'number', span(Math.max(...connections.map(({ connected }) => connected)))),
  );
}

/**
 * @param {{ workers: Connection[], truncated: boolean, silent: number, has_unknown: boolean, sees_all: boolean }} list
 * @param {string | null} queue Percent-encoded.
 */
export function draw({ workers: connections, truncated, silent, has_unknown: hasUnknown, sees_all: seesAll }, queue) {
  setText('workers-title', queue === null ? 'Workers' : `Workers of ${queueName(decoded(queue))}`);
  const workers = byName(connections);
  const none =
    hasUnknown || silent > 0
      ? 'No worker is known, but there may be some.'
      : 'No worker is connected. A connection is listed once it has sent GETJOB.';
  fill(
    'workers',
    workers.map((worker) => row(worker, seesAll)),
    none,
  );
  const busy = workers.filter((worker) => worker.some(({ job }) => job !== null)).length;
  const summary = `${truncated ? 'The first ' : ''}${counted(workers.length, 'worker')}, ${count(busy)} busy, with ${counted(connections.length, 'connection')}`;
  const gaps = [
    silent > 0 && `${counted(silent, 'node')} did not report`,
    hasUnknown && 'The queues of some connections are unknown: only nodes with http-page yes record them',
  ];
  setText('workers-shown', [summary, ...gaps.filter(Boolean)].join('. '));
}
