// A typed task, as producers use it: a queue whose bodies and results are JSON, with the options of its jobs.

'use strict';

const { keysFor, resendWindow } = require('../adding.js');
const { Deadline } = require('../deadline.js');
const { parseExactly } = require('../integers.js');
const { CAPTURE, DECLARATION, GROUP_ORDER, HAS_MEMBERS, PREPARE, SERIALIZE } = require('../internal.js');
const { isPureJson } = require('../json.js');
const { given, withCall } = require('../options.js');
const { checkRerun } = require('../rerun.js');
const { Then } = require('../then.js');
const { queueName, refuseRerun, textOrBytes } = require('../words.js');
const { typedJson } = require('../value-types.js');
const { batchOf, encodeBody } = require('./body.js');
const { checkLease, declareChunking } = require('./chunks.js');
const { findChanges, refuseLoss } = require('./data.js');
const { TaskHandle } = require('./handle.js');
const { findMisfit } = require('./misfit.js');
const { applyCostFunction, asTaskJob, mergeOptions, readOptions, withPlainDefaults } = require('./options.js');
const { declarePartitioned, queueOf } = require('./partitions.js');
const { applySchema, checkSchema, withoutFields } = require('./schema.js');
const { runSteps } = require('./steps.js');

/**
 * @typedef {import('../client.js').Disque} Disque
 * @typedef {import('./options.js').Options} Options
 * @typedef {import('./body.js').NewBatch} Batch
 * @typedef {{ options: Options, schema?: import('../index.d.ts').Schema, isPartitioned: boolean, chunking?: import('./chunks.js').Chunking }} Declaration
 * @typedef {import('./data.js').Change} Change
 * @typedef {{ queue: string, jsons: string[], changes: Change[][], options: Options, batch?: Batch, deadline?: Deadline }} Request What a caller asks to enqueue.
 */

/** The options that only a worker's task has, since they say how its jobs run. */
const RUN_OPTIONS = [
  'timeLimit',
  'concurrency',
  'retryOn',
  'giveUpOn',
  'onFinalFailure',
  'chunk',
  'chunkWait',
  'chunkCost',
];
/** The options that make a job a callback. */
const BATCH_OPTIONS = ['after', 'onlyIfSucceeded'];

class Task {
  #disque;
  #options;
  #schema;
  #origin;
  #isPartitioned;
  #chunking;

  /**
   * @param {Disque} disque
   * @param {string} queue
   * @param {Options} [options]
   * @param {'worker' | 'producer'} [origin] Only a worker's task has the options that say how its jobs run.
   */
  constructor(disque, queue, options, origin = 'producer') {
    this.#disque = disque;
    this.queue = queueName(queue);
    this.#options = readOptions(queue, options, ['schema', 'partitioned', ...(origin === 'worker' ? RUN_OPTIONS : [])]);
    this.#isPartitioned = declarePartitioned(queue, options?.partitioned ?? undefined);
    this.#schema = checkSchema(options?.schema ?? undefined);
    this.#origin = origin;
    this.#chunking = declareChunking(given(options));
    if (this.#chunking) checkLease(this.#options);
  }

  /** @returns {Declaration} */
  get [DECLARATION]() {
    return {
      options: this.#options,
      schema: this.#schema,
      isPartitioned: this.#isPartitioned,
      chunking: this.#chunking,
    };
  }

  /** @param {unknown} partition */
  queueOf(partition) {
    if (!this.#isPartitioned)
      throw new TypeError(`the task ${this.queue} has no partitions; declare it with { partitioned: true }`);
    return queueOf(this.queue, partition);
  }

  /**
   * @param {unknown} data
   * @param {Options} [options]
   */
  async enqueue(data, options) {
    const request = this.#call([data], options);
    if (request.options.rerun) checkRerun(request.options, request.batch !== undefined);
    return await this.#inOrder(request, async () => {
      const { bodies, options: adding } = await this.#prepare(request);
      const { queue } = request;
      if (CAPTURE.current) return this.#handleOf(request, (await CAPTURE.current.add(queue, bodies, adding))[0]);
      return this.#handleOf(request, await this.#disque.add(queue, bodies[0], adding));
    });
  }

  /**
   * @param {Iterable<unknown>} items
   * @param {Options} [options]
   */
  async enqueueMany(items, options) {
    if (textOrBytes(items) !== undefined || !(Symbol.iterator in Object(items)))
      throw new TypeError('enqueueMany needs a list of data');
    const request = this.#call([...items], options, ['keys']);
    refuseRerun(request.options);
    const keys = keysFor(request.jsons, options?.keys);
    /** @type {string[]} */
    const ids = await this.#inOrder(request, async () => {
      const { bodies, options: prepared } = await this.#prepare(request);
      const adding = keys ? { ...prepared, keys } : prepared;
      return CAPTURE.current?.add(request.queue, bodies, adding) ?? this.#disque.addMany(request.queue, bodies, adding);
    });
    return ids.map((id) => this.#handleOf(request, id));
  }

  /**
   * Takes the call's place in its group before the schema runs, which may take longer for some data. An eager capture runs the
   * job within the call, so a job that enqueued into its own group would wait for itself there.
   *
   * @template T
   * @param {Request} request
   * @param {() => Promise<T>} add
   */
  #inOrder({ queue, options: { group }, deadline }, add) {
    return CAPTURE.current ? add() : this.#disque[GROUP_ORDER].run({ queue, group, deadline }, add);
  }

  /**
   * @param {unknown} data
   * @param {Options} [options]
   */
  successor(data, options) {
    const request = this.#request([data], options);
    const then = new Then(
      request.queue,
      encodeBody(request.jsons[0], request.batch),
      withPlainDefaults(request.options),
    );
    return Object.assign(then, {
      [HAS_MEMBERS]: Boolean(request.batch?.members.length),
      [PREPARE]: () => this.#prepare(request),
    });
  }

  /**
   * @param {unknown} data
   * @param {Options} [stated]
   */
  *[SERIALIZE](data, stated) {
    const { queue, jsons, changes, options, batch } = this.#request([data], stated);
    if (options.rerun) checkRerun(options, batch !== undefined);
    const json = yield* this.#check(jsons[0], changes[0]);
    return {
      queue: String(queue),
      body: encodeBody(json, batch),
      options,
      after: batch?.after,
    };
  }

  /** @param {string} id */
  handle(id) {
    const options = { ...this.#options, task: String(this.queue) };
    return CAPTURE.current?.handle(this.queue, id) ?? new TaskHandle(this.#disque, this.queue, id, options);
  }

  /**
   * @param {Request} request
   * @param {string} id
   */
  #handleOf({ queue, options: { keep } }, id) {
    if (CAPTURE.current) return Object.assign(this.handle(id), { queue });
    return new TaskHandle(this.#disque, queue, id, { timeout: this.#options.timeout, keep });
  }

  /**
   * A request whose caller waits for it. Its deadline begins now.
   *
   * @param {unknown[]} items
   * @param {Options} [options]
   * @returns {Request}
   * @param {string[]} [others] Further options that are not the job's.
   */
  #call(items, options, others = []) {
    const request = this.#request(items, options, ['signal', ...others]);
    request.deadline = Deadline.ofTask(request.options.timeout, options?.signal);
    return request;
  }

  /**
   * Serializes the data at once, since the caller may change it afterwards.
   *
   * @param {unknown[]} items
   * @param {Options | undefined} options
   * @param {string[]} [others] Further options that are not the job's.
   * @returns {Request}
   */
  #request(items, options, others = []) {
    const arePure = items.map((data) => isPureJson(data));
    const jsons = items.map((data, at) => typedJson(data, arePure[at]));
    const changes = items.map((data, at) => (arePure[at] ? [] : findChanges(data)));
    // A schema may drop such a value, or need only what JSON keeps of it.
    if (!this.#schema) for (const ofItem of changes) ofItem.forEach(refuseLoss);
    const own = readOptions(this.queue, options, [...BATCH_OPTIONS, 'partition', ...others]);
    // A key that is undefined by mistake must not send the job past its customer's limits.
    const hasPartition = this.#isPartitioned ? 'partition' in (options ?? {}) : options?.partition !== undefined;
    const queue = hasPartition ? this.queueOf(options?.partition) : this.queue;
    const merged = mergeOptions(this.#options, own);
    if (hasPartition && merged.prepared != null)
      throw new TypeError('a partition takes no prepared job, since nobody gets its status checks; use the outbox');
    if (merged.maxWait != null && (!merged.replace || merged.prepared != null))
      throw new TypeError('maxWait needs the option replace, and cannot be combined with prepared');
    if (this.#chunking) checkLease(merged);
    if (typeof merged.cost === 'function') applyCostFunction(this.queue, merged, items);
    return { queue, jsons, changes, options: merged, batch: batchOf(options ?? {}) };
  }

  /**
   * Resolves to the bodies and options for `add`.
   *
   * @param {Request} request
   */
  async #prepare({ jsons, changes, options, batch, deadline }) {
    for (const [at, json] of jsons.entries())
      if (this.#schema || changes[at].length > 0) jsons[at] = await runSteps(this.#check(json, changes[at]));
    const [bodies, after] = [jsons.map((json) => encodeBody(json, batch)), batch?.after];
    if (CAPTURE.current) return { bodies, options: withCall(withPlainDefaults(options), { after }) };
    const window = resendWindow(options);
    const isSentOnce = options.key != null && !options.window && !options.replace && !options.rerun;
    return { bodies, options: withCall(asTaskJob(options), { deadline, window, isSentOnce, after, hasTurn: true }) };
  }

  /**
   * Reads the data as a worker will. Returns its JSON without the fields that the schema drops, and throws if a value
   * would arrive as another type.
   *
   * @param {string} json
   * @param {Change[]} changes
   * @returns {import('./steps.js').Steps<string>}
   */
  *#check(json, changes) {
    // The worker's schema, or a Python task, may restore the type.
    if (!this.#schema && this.#origin === 'producer') return json;
    /** @type {import('./schema.js').Reading} */
    const reading = this.#schema ? yield applySchema(this.#schema, json, 'producer') : { value: parseExactly(json) };
    const misfit = reading.problem || (yield* findMisfit(reading, changes));
    if (misfit) throw new TypeError(`the data does not fit the task ${this.queue}: ${misfit}`);
    return withoutFields(json, reading.unknown ?? []);
  }
}

module.exports = { Task };
