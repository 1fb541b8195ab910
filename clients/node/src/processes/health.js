// The health checks and metrics of `disque-worker --health-port`. The supervisor serves them, since only it outlives its processes.

'use strict';

const { once } = require('node:events');
const { createServer } = require('node:http');

const { describeStuck, findStuck } = require('./stuck.js');
const { log } = require('./worker-process.js');

/**
 * @typedef {import('./supervisor.js').Supervisor} Supervisor
 * @typedef {import('./worker-process.js').WorkerProcess} WorkerProcess
 * @typedef {import('../delivery.js').Ending} Ending
 */

const STATES = ['starting', 'serving', 'retiring', 'isolator'];

/** The counters of `/metrics`. Each starts at 0, so that its first increase shows in a rate. */
class Counters {
  /** @type {Map<string, Record<Ending, number>>} By queue. */
  attempts = new Map();
  exits = { retired: 0, crashed: 0, frozen: 0, start_failed: 0 };
  outboxErrors = { database: 0, send: 0 };
  /** @type {Map<number, { checkedAt: number, age?: number }>} By the number of each outbox: its last check by any process. */
  outboxes = new Map();

  /** @param {string[]} queues */
  addQueues(queues) {
    for (const queue of queues) this.#of(queue);
  }

  /**
   * @param {string} queue
   * @param {Ending} ending
   */
  countAttempt(queue, ending) {
    this.#of(queue)[ending]++;
  }

  /** @param {keyof Counters['exits']} reason */
  countExit(reason) {
    this.exits[reason]++;
  }

  /** @param {Extract<import('./link.js').Report, { type: 'outbox' }>} report */
  recordOutbox({ number, age, errors }) {
    this.outboxErrors.database += errors?.database ?? 0;
    this.outboxErrors.send += errors?.send ?? 0;
    if (age !== undefined || !this.outboxes.has(number))
      this.outboxes.set(number, { checkedAt: performance.now(), age });
  }

  /** @param {string} queue */
  #of(queue) {
    const counts = this.attempts.get(queue) ?? { succeeded: 0, failed: 0, dead_lettered: 0, returned: 0 };
    this.attempts.set(queue, counts);
    return counts;
  }
}

/**
 * Resolves to whether the server listens.
 *
 * @param {{ host?: string, port: number }} address
 * @param {Supervisor} supervisor
 */
async function serveHealth({ host, port }, supervisor) {
  const server = createServer((request, response) => {
    const isRead = request.method === 'GET' || request.method === 'HEAD';
    const path = isRead ? String(request.url).split('?')[0] : '';
    const [status, text] = answer(path, supervisor);
    response
      .writeHead(status, { 'content-type': `text/plain; ${path === '/metrics' ? 'version=0.0.4; ' : ''}charset=utf-8` })
      .end(`${text}\n`);
  });
  try {
    await once(server.listen({ host, port }), 'listening');
  } catch (error) {
    log(`cannot serve health checks: ${/** @type {Error} */ (error).message}`);
    return false;
  }
  server.on('error', (error) => log(`health checks: ${error.message}`));
  const bound = /** @type {import('node:net').AddressInfo} */ (server.address());
  log(`health checks are served on ${bound.family === 'IPv6' ? `[${bound.address}]` : bound.address}:${bound.port}`);
  return true;
}

/**
 * @param {string} path
 * @param {Supervisor} supervisor
 * @returns {[status: number, text: string]}
 */
function answer(path, supervisor) {
  if (path === '/health/live') return [200, 'ok'];
  if (path === '/metrics') return [200, metrics(supervisor)];
  if (path !== '/health/ready') return [404, 'not found'];
  const text = readiness(supervisor);
  return [text === 'ok' ? 200 : 503, text];
}

/** @param {Supervisor} supervisor */
function readiness({ isStopping, processes }) {
  if (isStopping) return 'stopping';
  const fetchers = processes.filter(({ isRunning, isIsolator }) => isRunning && !isIsolator);
  const answers = fetchers.map(({ isAnswered }) => isAnswered);
  if (!answers.includes(true)) return answers.includes(false) ? 'no node answers' : 'starting';
  const now = performance.now();
  const connected = fetchers.filter(({ isRetiring, isAnswered }) => !isRetiring && isAnswered);
  const stuck = connected.flatMap((child) => findStuck(child, now) ?? []);
  return stuck.length > 0 && stuck.length === connected.length ? describeStuck(stuck, now) : 'ok';
}

/** @param {WorkerProcess} child */
function stateOf({ isIsolator, isRetiring, isReady }) {
  if (isIsolator) return 'isolator';
  if (isRetiring) return 'retiring';
  return isReady ? 'serving' : 'starting';
}

/** @param {Supervisor} supervisor */
function metrics(supervisor) {
  const { processes, counters } = supervisor;
  const [states, running] = [processes.map(stateOf), processes.flatMap(({ queues }) => queues)];
  /** @type {(label: string, values: Iterable<string>, all: string[]) => Sample[]} */
  const tally = (label, values, all) =>
    Array.from(values, (value) => [{ [label]: value }, all.filter((each) => each === value).length]);
  /** @type {(label: string, counts: Record<string, number>, others?: object) => Sample[]} */
  const list = (label, counts, others) =>
    Object.entries(counts).map(([value, count]) => [{ ...others, [label]: value }, count]);
  const attempts = [...counters.attempts].flatMap(([queue, counts]) => list('outcome', counts, { queue }));
  return [
    family('ready', 'gauge', 'Whether /health/ready succeeds.', [[{}, Number(readiness(supervisor) === 'ok')]]),
    family('processes', 'gauge', 'Worker processes.', tally('state', STATES, states)),
    family('jobs_running', 'gauge', 'Jobs that the processes hold.', tally('queue', counters.attempts.keys(), running)),
    family('attempts_total', 'counter', 'Attempts that have ended.', attempts),
    family('process_exits_total', 'counter', 'Worker processes that have ended.', list('reason', counters.exits)),
    ...outboxFamilies([...counters.outboxes.values()], list('reason', counters.outboxErrors)),
  ].join('\n');
}

/**
 * @param {{ checkedAt: number, age?: number }[]} outboxes
 * @param {Sample[]} errors
 */
function outboxFamilies(outboxes, errors) {
  if (outboxes.length === 0) return [];
  /** @type {(seconds: number[]) => Sample[]} */
  const longest = (seconds) => (seconds.length > 0 ? [[{}, Number(Math.max(...seconds).toFixed(3))]] : []);
  const oldest = longest(outboxes.flatMap(({ age }) => age ?? []));
  const unchecked = longest(outboxes.map(({ checkedAt }) => (performance.now() - checkedAt) / 1000));
  return [
    family('outbox_oldest_row_age_seconds', 'gauge', 'The age of the oldest row at the last check.', oldest),
    family('outbox_last_check_age_seconds', 'gauge', 'The time since the table was last checked.', unchecked),
    family('outbox_errors_total', 'counter', 'Failed polls, and failed sends of rows.', errors),
  ];
}

/** @typedef {[labels: Record<string, string>, value: number]} Sample */

/**
 * Writes one metric in the text format of Prometheus.
 *
 * @param {string} suffix
 * @param {'gauge' | 'counter'} type
 * @param {string} help
 * @param {Sample[]} samples
 */
function family(suffix, type, help, samples) {
  const name = `disque_worker_${suffix}`;
  const lines = samples.map(([labels, value]) => {
    const pairs = Object.entries(labels).map(
      ([label, text]) => `${label}="${String(text).replace(/[\\"]/g, '\\$&').replaceAll('\n', '\\n')}"`,
    );
    return `${name}${pairs.length > 0 ? `{${pairs.join(',')}}` : ''} ${value}`;
  });
  return [`# HELP ${name} ${help}`, `# TYPE ${name} ${type}`, ...lines].join('\n');
}

module.exports = { Counters, serveHealth };
