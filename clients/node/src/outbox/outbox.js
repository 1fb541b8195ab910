// A transactional outbox for PostgreSQL: a task runs if, and only if, its database transaction commits.

'use strict';

const { DisqueError } = require('../errors.js');
const { CAPTURE, REPORT, SERIALIZE, SERVICES } = require('../internal.js');
const { given, refuseUnknown, withCall } = require('../options.js');
const { withPlainDefaults } = require('../tasks/options.js');
const { CACHED_QUEUES } = require('../tasks/partitions.js');
const { runSteps } = require('../tasks/steps.js');
const { Task } = require('../tasks/task.js');
const { atMost, sleep } = require('../timing.js');
const { tracing } = require('../tracing.js');
const { Worker } = require('../worker.js');
const { ConcurrentCalls } = require('./calls.js');
const { decodeJob, encodeJob } = require('./format.js');
const { Metrics } = require('./metrics.js');
const { Sender } = require('./sender.js');
const { OutboxTable, createTableSql, isMockClient, tableName } = require('./table.js');

const LOG_INTERVAL = 10_000;
/** How long a stopping worker waits for its sender to release the lock. */
const STOP_TIME = 3000;

/** @type {WeakMap<object, Set<string>>} The tokens of the rows that each capture has. A rollback brings such rows back. */
const capturedTokens = new WeakMap();

class Outbox {
  static schema = createTableSql(tableName());

  /** @param {string} schema */
  static schemaIn(schema) {
    return createTableSql(tableName(schema ?? ''));
  }

  #worker;
  #name;
  #pool;
  #table;
  /** @type {Map<string, number>} */
  #silentUntil = new Map();
  /** @type {ConcurrentCalls | undefined} The calls of `enqueue` since the program last awaited something. */
  #concurrentCalls;

  /**
   * @param {Worker} worker
   * @param {import('../outbox.d.ts').OutboxPool} pool
   * @param {import('../outbox.d.ts').OutboxOptions} [options]
   */
  constructor(worker, pool, options) {
    if (!(worker instanceof Worker)) throw new TypeError('the outbox needs a Worker');
    refuseUnknown(options, ['poll', 'schema']);
    const { poll = 250, schema } = given(options);
    if (!(Number.isFinite(poll) && poll > 0))
      throw new TypeError(`poll must be a positive number of milliseconds, not ${poll}`);
    this.#worker = worker;
    this.#name = tableName(schema);
    this.#pool = pool;
    this.#table = OutboxTable.inPool(this.#name, pool);
    /** @type {import('../services.js').Services} */
    const services = worker[SERVICES];
    if (services.areRunning)
      throw new Error('this outbox would send nothing: create it before its worker runs, or in onStart');
    services.add((report) => this.#start(pool, poll, new Metrics(report)));
  }

  /**
   * @param {unknown} client
   * @param {Task} task
   * @param {unknown} data
   * @param {import('../tasks/options.js').Options} [options]
   */
  async enqueue(client, task, data, options) {
    if (!this.#concurrentCalls) Promise.resolve().then(() => (this.#concurrentCalls = undefined));
    const calls = (this.#concurrentCalls ??= new ConcurrentCalls());
    await calls.add(this.#insert(client, task, data, options), client);
  }

  /**
   * Starts a statement before its first pause, so that each row gets the transaction and the order of its call.
   *
   * @type {(...call: Parameters<Outbox['enqueue']>) => Promise<void>}
   */
  async #insert(client, task, data, options) {
    const table = OutboxTable.inTransaction(this.#name, client);
    if (!(task instanceof Task)) throw new TypeError('the outbox needs a task, as worker.task returns it');
    const checked = runSteps(task[SERIALIZE](data, options));
    const [{ queue, ...job }, reservation] =
      checked instanceof Promise ? await reserveDuring(checked, isMockClient(client) ? undefined : table) : [checked];
    await tracing.tracer.send({ queue, attributes: job.options.attributes }, async (attributes) => {
      const text = encodeJob(queue, { ...job, options: { ...job.options, attributes } });
      if (!reservation) return table.insert(queue, text);
      if (!(await table.insertReserved(reservation, queue, text)))
        throw new DisqueError(`the task ${queue} is not enqueued: its transaction ended while its schema was running`);
    });
  }

  /** @param {unknown} [client] */
  async flush(client) {
    const capture = CAPTURE.current;
    if (!capture && client != null)
      throw new TypeError('flush takes a client only within capture, since it would send uncommitted rows');
    if (!capture) return new Sender(this.#name, this.#pool, this.#worker.disque, this.#warn).flush();
    const table = client == null ? this.#table : OutboxTable.inTransaction(this.#name, client);
    const tokens = capturedTokens.get(capture) ?? new Set();
    capturedTokens.set(capture, tokens);
    // Rows move one at a time, because an eager capture runs their tasks, which may throw, enqueue or flush.
    for (let row; (row = await table.first());) {
      const { token, body, options, after } = decodeJob(row.job);
      await table.delete([row.id]);
      if (tokens.has(token)) continue;
      tokens.add(token);
      await capture.add(row.queue, [body], withCall(withPlainDefaults(options), { after }));
    }
  }

  /**
   * Starts to poll, and returns the function that stops it. During a capture, the rows are left to the test.
   *
   * @param {import('../outbox.d.ts').OutboxPool} pool
   * @param {number} interval
   * @param {Metrics} metrics
   */
  #start(pool, interval, metrics) {
    const stopping = new AbortController();
    const sender = new Sender(this.#name, pool, this.#worker.disque, this.#warn, {
      stopping: stopping.signal,
      metrics,
    });
    /** @param {NodeJS.ErrnoException} error */
    const onError = (error) => {
      metrics.countErrors('database');
      this.#warn('the table cannot be used', error.message || String(error.code), error);
    };
    // Without a listener, the loss of the sender's idle connection would end the process.
    pool.on('error', onError);
    const polling = (async () => {
      while (!stopping.signal.aborted) {
        if (!CAPTURE.current) await sender.flush().catch(onError);
        await sleep(interval, stopping.signal);
      }
      pool.off('error', onError);
    })();
    return () => {
      stopping.abort();
      return atMost(polling, STOP_TIME);
    };
  }

  /** @type {(subject: string, text: string, cause: unknown) => void} */
  #warn = (subject, text, cause) => {
    if (performance.now() < (this.#silentUntil.get(subject) ?? 0)) return;
    if (this.#silentUntil.size >= CACHED_QUEUES) this.#silentUntil.clear();
    this.#silentUntil.set(subject, performance.now() + LOG_INTERVAL);
    this.#worker[REPORT](new DisqueError(`disque_outbox: ${subject}: ${text}`, { cause }));
  };
}

/**
 * Reserves a row while an asynchronous schema validates its data.
 *
 * @template Job
 * @param {Promise<Job>} checked
 * @param {OutboxTable} [table]
 */
function reserveDuring(checked, table) {
  let isValidating = true;
  const validated = Promise.allSettled([checked]).then(() => (isValidating = false));
  const reserved = table?.reserve().then((row) => (row && isValidating ? table.prolong(row) : row));
  return Promise.allSettled([validated, reserved]).then(() => Promise.all([checked, reserved]));
}

module.exports = { Outbox };
