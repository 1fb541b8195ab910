// The client: jobs as calls.

'use strict';

const { StringDecoder } = require('node:string_decoder');

const { addJob, costWords, keysFor } = require('./adding.js');
const { afterOf, afterWords } = require('./after.js');
const { deliveryNumber } = require('./attempts.js');
const { Cluster } = require('./cluster.js');
const { commit } = require('./commit.js');
const { listDeadLetters, newest } = require('./dead-letters.js');
const { DEFAULT_TIMEOUT, Deadline } = require('./deadline.js');
const { CommitUnconfirmed, JobFailed, TimedOut } = require('./errors.js');
const { isGrouped, isOutdated, unlessCancelled } = require('./fencing.js');
const { GroupOrder } = require('./group-order.js');
const { findHistory } = require('./history.js');
const { CALL, CAPTURE, CLUSTER, GROUP_ORDER, PREPARE, ROUTE, STATE, IS_LIST, IS_WORKER } = require('./internal.js');
const { SERVER_WAIT } = require('./job-lookup.js');
const { exactJson } = require('./json.js');
const { chargeLimit, readLimit, takeLimit } = require('./limit-commands.js');
const { parseData } = require('./markers.js');
const { nackWords } = require('./nack.js');
const { ADD_OPTIONS, CLIENT_OPTIONS, JOB_OPTIONS, checked, checkedForConnection, given, refuseUnknown } = require('./options.js');
const { end, fields, pairs, schedule } = require('./replies.js');
const { rerunOptions } = require('./rerun.js');
const { SharedWaits } = require('./shared-waits.js');
const { withPartitions } = require('./tasks/partitions.js');
const { Task } = require('./tasks/task.js');
const { TRACE, Then } = require('./then.js');
const { tracing } = require('./tracing.js');
const { attributeOptions, duration, encodeBody, jobOptions, policyField, policyName, policyOptions, queueName, scheduleWords, textOrBytes } = require('./words.js');

/** Longest wait of one GETJOB; who waits longer asks again, and so hears of better nodes. */
const LONGEST_WAIT = 30_000;
/** Longest wait of one WAITJOB, so that `Infinity` works as a timeout. */
const LONGEST_WAITJOB = 86_400_000;
/** The limit of WORKING PROGRESS. */
const MAX_PROGRESS_BYTES = 1024;

/** Where a row of GETJOB has the value of each field. That is the same for all rows of one length in a reply. */
function positionsIn(row) {
  const positions = {};
  for (let n = 3; n < row.length; n += 2) positions[row[n].toString()] = n + 1;
  return positions;
}

class Job {
  #disque;
  #state;
  #failures;

  constructor(disque, row, node, at = positionsIn(row)) {
    this.#disque = disque;
    this.#state = { node, cost: Number(row[at.cost] ?? 1), taskFormat: Number(row[at['task-format']] ?? 0), batchFailure: row[at['batch-failure']]?.toString(), isGrouped: false, isHopeless: false, wasAttemptRead: false, controller: undefined, released: undefined, lease: undefined, taskQueue: undefined };
    this.id = row[1].toString();
    this.queue = row[0].toString();
    this.body = row[2];
    this.token = Number(row[at.token] ?? 0);
    this.nacks = Number(row[at.nacks] ?? 0);
    this.additionalDeliveries = Number(row[at['additional-deliveries']] ?? 0);
    this.#failures = Number(row[at.attempt] ?? deliveryNumber(this)) - 1;
    const attributes = row[at.attributes];
    this.attributes = attributes?.length ? pairs(attributes.map(String)) : {};
    this.#state.isGrouped = isGrouped(this);
  }

  get [STATE]() {
    return this.#state;
  }

  get signal() {
    return (this.#state.controller ??= new AbortController()).signal;
  }

  /** An application's own value hides the worker's signal. */
  set signal(value) {
    Object.defineProperty(this, 'signal', { value, writable: true, enumerable: true, configurable: true });
  }

  get attempt() {
    this.#state.wasAttemptRead = true;
    return this.#failures + 1;
  }

  get failures() {
    return this.#failures;
  }

  /** An application's own value hides the server's. */
  set failures(value) {
    Object.defineProperty(this, 'failures', { value, writable: true, enumerable: true, configurable: true });
  }

  get text() {
    return this.body.toString();
  }

  json() {
    return parseData(this.text);
  }

  ack() {
    const send = () => this.#disque.complete(this.id, undefined, this.#options());
    return this.#release('ack', () => unlessCancelled(send(), this.#state.isGrouped));
  }

  async nack(options) {
    try {
      return await this.#release('nack', () => this.#disque.nack(this.id, this.#options(options)));
    } catch (error) {
      if (this.#state.isGrouped || options?.token || !isOutdated(error)) throw error;
      // Sending it without the token would take the job from another worker.
      return 0;
    }
  }

  working(options) {
    return this.#disque.working(this.id, this.#options(options));
  }

  progress(text) {
    if (text === null || text === undefined) return;
    const cut = new StringDecoder().write(Buffer.from(String(text)).subarray(0, MAX_PROGRESS_BYTES));
    this.#state.lease?.report(cut);
  }

  #options(options) {
    return { ...options, token: options?.token ?? this.token, [ROUTE]: { prefer: this.#state.node } };
  }

  /** Tells the worker, if there is one, that the handler settles the job itself. */
  async #release(how, send) {
    this.#state.released = how;
    this.#state.lease?.stop();
    try {
      return await send();
    } catch (error) {
      if (how === 'ack') this.#state.released = undefined;
      throw error;
    }
  }
}

class Disque {
  #cluster;
  #sharedWaits;
  #groupOrder = new GroupOrder();

  constructor(nodes, options) {
    this.#cluster = new Cluster(nodes ?? 'localhost:7711', checkedForConnection(options, CLIENT_OPTIONS));
    this.#sharedWaits = new SharedWaits(this.#cluster);
  }

  get [GROUP_ORDER]() {
    return this.#groupOrder;
  }

  get [CLUSTER]() {
    return this.#cluster;
  }

  #send(words, options) {
    return this.#cluster.send(words, options);
  }

  /** For idempotent commands that may wait for other nodes or the disk. */
  #administer(...words) {
    return this.#send(words, { lane: 'pipeline', repeatable: true });
  }

  async add(queue, body, options) {
    CAPTURE.current?.refusePlainJob(queue);
    options = checked(options, ADD_OPTIONS);
    return await tracing.tracer.send({ queue, attributes: options.attributes }, (attributes) => this.#add(queue, body, options, attributes));
  }

  #add(queue, body, options, attributes) {
    const { timeout = DEFAULT_TIMEOUT, [CALL]: call } = options;
    const generated = call?.window && options.retry !== 0 ? 'generated' : 'none';
    const key = options.key === undefined ? generated : 'own';
    const [job, words, deadline] = [[queueName(queue), encodeBody(body)], options.rerun ? rerunOptions(options) : jobOptions(options), this.#deadline(timeout, call)];
    const { window, withState, isSentOnce } = call ?? {};
    const after = afterOf(options);
    const adding = { job, timeout, options: after.ids.length > 0 || attributes ? [...words, ...afterWords(after), ...attributeOptions({ attributes })] : words, key, window, withState, isSentOnce, deadline };
    return this.#addInOrder(queue, options, deadline, () => addJob(this.#cluster, adding));
  }

  /** A task has waited for its turn already. */
  #addInOrder(queue, { group, [CALL]: call }, deadline, send) {
    return this.#groupOrder.run({ queue, group: call?.hasTurn ? undefined : group, deadline }, send);
  }

  /** An add has no deadline if it may wait for replicas indefinitely, or for more rounds than usual. */
  #deadline(timeout, call) {
    return call?.deadline ?? (timeout > 0 && !this.#cluster.isPersistent ? new Deadline(Number(timeout) + this.#cluster.replyTimeout) : undefined);
  }

  async addMany(queue, bodies, options) {
    CAPTURE.current?.refusePlainJob(queue);
    options = checked(options, [...ADD_OPTIONS, 'keys', 'costs']);
    if (textOrBytes(bodies) !== undefined) throw new TypeError('bodies must be a list of bodies');
    const encoded = [...bodies].map(encodeBody);
    const keys = keysFor(encoded, options.keys);
    const costs = costWords(encoded, options);
    if (encoded.length === 0) return [];
    const jobs = keys ? ['KEYED', ...keys.flatMap((key, at) => [key, encoded[at]])] : ['BODIES', ...encoded];
    // Without a window, a job may have ended and freed its key before a resend arrives.
    const repeatable = keys !== undefined && options.window !== 0;
    const { timeout = DEFAULT_TIMEOUT, attributes, [CALL]: call } = options;
    const deadline = this.#deadline(timeout, call);
    const after = afterOf(options);
    const send = async (attributes) => {
      const words = ['ADDJOBS', queueName(queue), timeout, ...jobOptions(options), ...costs, ...afterWords(after), ...attributeOptions({ attributes }), ...jobs];
      return (await this.#send(words, { lane: 'pipeline', patience: timeout, repeatable, deadline })).map(String);
    };
    const count = encoded.length;
    return tracing.tracer.send({ queue, attributes, count }, (attributes) => this.#addInOrder(queue, options, deadline, () => send(attributes)));
  }

  task(queue, options) {
    return new Task(this, queue, options);
  }

  async prepared(queue, body, transaction, all) {
    const { prepared = 30_000, ...options } = checked(all, ADD_OPTIONS);
    if (typeof transaction !== 'function') throw new TypeError('the third argument must be the function that runs the transaction');
    // The job of another transaction must not be cancelled, and ENQUEUE ends any delay.
    const conflict = ['key', 'delay', 'at'].find((name) => options[name] !== undefined);
    if (conflict) throw new TypeError(`the option ${conflict} cannot be combined with prepared()`);
    const id = await this.add(queue, body, { ...options, prepared });
    let result;
    try {
      result = await transaction(id);
    } catch (error) {
      // The caller needs the transaction's error. If this fails too, the status check resolves the job.
      await this.cancel(id).catch(() => {});
      throw error;
    }
    try {
      await commit(this, id);
    } catch (cause) {
      throw new CommitUnconfirmed(id, result, cause);
    }
    return result;
  }

  async fetch(queues, options) {
    const { count = 1, timeout = 5000, lease, signal, [IS_LIST]: isList, [IS_WORKER]: isWorker } = checked(options, ['count', 'timeout', 'lease', 'signal']);
    const names = [queues].flat();
    names.forEach(queueName);
    if (names.length === 0) throw new TypeError('name at least one queue');
    const until = performance.now() + timeout;
    for (;;) {
      // A worker at a node that is cut off would get nothing, or repeat the jobs that others run. The fetch does not wait for this.
      this.#cluster.compareViews();
      const now = performance.now();
      const words = ['COUNT', count, 'WITHCOUNTERS', 'WITHTOKEN', 'WITHATTRS', 'WITHATTEMPT', 'WITHTASKFORMAT'];
      if (lease !== undefined) words.push('LEASE', duration(lease));
      if (!isList) words.push('FROM');
      words.push(...names);
      const { reply, node } = await (now < until
        ? this.#cluster.block((wait) => ['GETJOB', 'TIMEOUT', wait, ...words], Math.min(until, now + LONGEST_WAIT), signal)
        : this.#cluster.exchange(() => ['GETJOB', 'NOHANG', ...words], { lane: 'poll', repeatable: true, signal }));
      const positions = reply?.[0] && positionsIn(reply[0]);
      let jobs = (reply ?? []).map((row) => new Job(this, row, node, row.length === reply[0].length ? positions : undefined));
      if (!isWorker && jobs.some(hasFailedBatch)) jobs = await withoutFailedBatches(jobs);
      if (jobs.length > 0 || reply?.length === 0 || !(performance.now() < until)) return jobs;
    }
  }

  async *jobs(queues, options) {
    const { signal } = checked(options, ['signal']);
    while (!signal?.aborted) {
      let jobs;
      try {
        jobs = await this.fetch(queues, { timeout: LONGEST_WAIT, signal });
      } catch (error) {
        if (signal?.aborted) return;
        throw error;
      }
      yield* jobs;
    }
  }

  async #onJobs(name, ids) {
    return ids.length === 0 ? 0 : Number(await this.#send([name, ...ids], { repeatable: true }));
  }

  ack(...ids) {
    return this.#onJobs('ACKJOB', ids.flat());
  }

  async complete(id, result, options) {
    // A worker calls this for every job, so it avoids the proxy of `checked` and the extra promise of `#send`.
    refuseUnknown(options, ['token']);
    const { token, [ROUTE]: route } = options ?? {};
    const words = ['ACKJOB', id, ...fence(token), ...resultOption(result)];
    return Number((await this.#cluster.exchange(() => words, { repeatable: true, ...route })).reply);
  }

  async chain(id, successor, options) {
    refuseUnknown(options, ['token']);
    if (!(successor instanceof Then)) throw new TypeError('a successor must be made with new Then(queue, body) or task.successor(data)');
    const { token, [ROUTE]: route } = given(options);
    const { queue, result, [TRACE]: parent } = successor;
    const prepared = await successor[PREPARE]?.();
    const [body, adding] = [prepared?.bodies[0] ?? successor.body, given((prepared ?? successor).options)];
    const { timeout = DEFAULT_TIMEOUT, attributes } = adding;
    const after = afterOf(adding);
    const send = async (attributes) => {
      const add = ['ADDJOB', queue, body, timeout, ...jobOptions(adding), ...afterWords(after), ...attributeOptions({ attributes })];
      const words = ['ACKJOB', id, ...fence(token), ...resultOption(result == null ? result : (textOrBytes(result) ?? exactJson(result))), 'THEN', ...add];
      // The server adds one successor however often this is sent.
      return String(await this.#send(words, { lane: 'pipeline', patience: timeout, repeatable: true, ...route }));
    };
    return tracing.tracer.send({ queue, attributes, parent }, send);
  }

  async wait(ids, options) {
    const { timeout = 30_000, signal, [CALL]: call } = checked(options, ['timeout', 'signal']);
    const names = [ids].flat().map(String);
    const until = performance.now() + timeout;
    const ends = new Map();
    for (let open = names; open.length > 0; open = open.filter((id) => ends.get(id).state === 'open')) {
      const ask = () => this.#cluster.block((wait) => ['WAITJOB', 'TIMEOUT', wait, ...open], Math.min(until, performance.now() + LONGEST_WAITJOB), signal, call?.deadline);
      // A job is asked for again if it got no connection of its own.
      const row = ends.size === 1 && (await this.#sharedWaits.wait(open[0], until, signal));
      const rows = row ? [row] : (await ask()).reply;
      for (const [at, id] of open.entries()) ends.set(id, { ...end(rows[at]), id });
      if (!(performance.now() < until)) break;
    }
    return names.map((id) => ends.get(id));
  }

  async call(queue, body, all) {
    const { timeout = 30_000, signal, json, ...options } = checked(all, [...ADD_OPTIONS, 'signal', 'json']);
    signal?.throwIfAborted();
    // Nobody waits for the result longer than this.
    const { keep = timeout + 60_000 } = options;
    const id = await this.add(queue, body, { ...options, keep });
    const [{ state, reason, result }] = await this.wait(id, { timeout, signal });
    if (state === 'open') throw new TimedOut(`job ${id} has not ended yet; it may still run, so wait longer or cancel it`);
    // Without KEEP, a job that succeeded is unknown too.
    const hasFailed = state === 'done' ? !['acknowledged', 'distributed'].includes(reason) : state === 'unknown' && keep > 0;
    if (hasFailed) throw new JobFailed(id, reason ?? state);
    return json && result ? parseData(String(result)) : result;
  }

  cancel(...ids) {
    return this.#onCapturedJobs('CANCEL', ids.flat());
  }

  async nack(ids, all) {
    refuseUnknown(all, ['delay', 'reason', 'dead', 'count', 'token'], { count: 'boolean' });
    const options = given(all);
    const names = [ids].flat();
    return names.length === 0 ? 0 : Number(await this.#send(nackWords(names, options), options[ROUTE]));
  }

  async working(id, options) {
    const { lease, progress, token, [ROUTE]: route } = checked(options, ['lease', 'progress', 'token']);
    const words = ['WORKING', id, ...fence(token)];
    if (lease !== undefined) words.push('FOR', duration(lease));
    if (progress !== undefined) words.push('PROGRESS', String(progress));
    return 1000 * Number(await this.#send(words, { repeatable: true, ...route }));
  }

  enqueue(...ids) {
    return this.#onCapturedJobs('ENQUEUE', ids.flat());
  }

  /** Like `#onJobs`, but the jobs that a capture has do not reach the server. */
  async #onCapturedJobs(command, ids) {
    const capture = CAPTURE.current;
    if (!capture) return this.#onJobs(command, ids);
    let count = 0;
    for (const id of ids.filter(capture.has)) count += Number(capture.apply(command, id));
    return count + (await this.#onJobs(command, ids.filter((id) => !capture.has(id))));
  }

  async length(queue) {
    const replies = await withPartitions(queue, (name) => this.#send(['QLEN', name, 'GLOBAL'], { lane: 'lookup', patience: SERVER_WAIT, repeatable: true }));
    return sum(replies.map(([length]) => length));
  }

  async show(id) {
    return fields(await this.#send(['SHOW', id], { repeatable: true }));
  }

  async queue(name) {
    return fields(await this.#send(['QSTAT', name], { repeatable: true }));
  }

  async setSchedule(name, all) {
    const { cron, every, tz, missed, queue, ...options } = checked(all, [...JOB_OPTIONS, 'cron', 'every', 'tz', 'missed', 'queue', 'body']);
    if ((cron === undefined) === (every === undefined)) throw new TypeError('a schedule needs either cron or every');
    if (queue === undefined) throw new TypeError('a schedule needs a queue');
    await this.#administer('CRON', 'SET', name, ...scheduleWords({ ...options, cron, every, tz, missed, queue }, all.body));
  }

  async schedule(name) {
    const reply = await this.#administer('CRON', 'GET', name);
    return reply && schedule(reply);
  }

  async schedules() {
    return (await this.#administer('CRON', 'LIST')).map(schedule);
  }

  async pauseSchedule(name) {
    await this.#administer('CRON', 'PAUSE', name);
  }

  async resumeSchedule(name) {
    await this.#administer('CRON', 'RESUME', name);
  }

  async runSchedule(name) {
    return String(await this.#send(['CRON', 'RUN', name], { lane: 'pipeline' }));
  }

  async deleteSchedule(name) {
    return (await this.#administer('CRON', 'DEL', name)) > 0;
  }

  async setPolicy(queue, policy) {
    const words = policyOptions(given(policy));
    if (words.length > 0) await this.#administer('QCONF', 'SET', queue, ...words);
  }

  async policy(queue) {
    const rows = await this.#administer('QCONF', 'GET', queue);
    return Object.fromEntries(rows.map(([field, value]) => [policyName(String(field)), String(value)]));
  }

  deletePolicy(queue, ...names) {
    return this.#administer('QCONF', 'DEL', queue, ...names.map(policyField));
  }

  async pauseFor(queue, ms, options) {
    const { direction = 'out' } = checked(options, ['direction']);
    // The server refuses a pause of 0, which an API asks for with `Retry-After: 0`. A capture ignores pauses.
    if (duration(ms) !== '0' && !CAPTURE.current) await this.#administer('PAUSE', queue, direction, 'BCAST', 'FOR', duration(ms));
  }

  takeLimit(name, options) {
    return takeLimit(this.#cluster, name, options);
  }

  chargeLimit(name, amount) {
    return chargeLimit(this.#cluster, name, amount);
  }

  limit(name) {
    return readLimit(this.#cluster, name);
  }

  async bind(topic, queue, options) {
    const { where } = checked(options, ['where']);
    await this.#administer('QBIND', topic, queue, ...(where ? ['WHERE', where] : []));
  }

  async unbind(topic, queue) {
    return (await this.#administer('QUNBIND', topic, queue)) > 0;
  }

  async bindings(topic) {
    const rows = await this.#administer('QBINDINGS', ...(topic === undefined || topic === null ? [] : [topic]));
    return rows.map((row) => row.map(String)).map(([topic, queue, where]) => ({ topic, queue, where: where || null }));
  }

  async history(id) {
    return findHistory(this.#cluster, id);
  }

  async deadLetters(queue, options) {
    const { count = 100 } = checked(options, ['count']);
    if (!Number.isInteger(count) || count < 1) throw new TypeError(`count must be a positive integer, not ${count}`);
    const lists = await withPartitions(queue, async (name) => listDeadLetters(this.#cluster, name, (await this.policy(name)).deadQueue, count));
    return newest(lists.flat(), count);
  }

  redrive(queue, options) {
    // Ignoring a selection would redrive every dead letter.
    const { find } = checked(options, ['find']);
    const selection = ['STATE', 'dead', ...(find === undefined ? [] : ['FIND', find])];
    return withPartitions(queue, (name) => this.#send(['ENQUEUE', 'IN', name, ...selection], { lane: 'pipeline', patience: LONGEST_WAIT })).then(sum);
  }

  command(...words) {
    return this.#cluster.raw(words);
  }

  close() {
    this.#cluster.close();
  }

  [Symbol.dispose ?? Symbol.for('dispose')]() {
    this.close();
  }
}

function hasFailedBatch(job) {
  return job[STATE].batchFailure !== undefined;
}

/** Dead-letters the callbacks that must not run. If that fails, they come again after their leases. */
async function withoutFailedBatches(jobs) {
  await Promise.allSettled(jobs.filter(hasFailedBatch).map((job) => job.nack({ dead: true, reason: job[STATE].batchFailure })));
  return jobs.filter((job) => !hasFailedBatch(job));
}

function sum(numbers) {
  return numbers.reduce((total, number) => total + Number(number), 0);
}

function fence(token) {
  return token ? ['TOKEN', token] : [];
}

/** An object that has no text of its own becomes JSON, instead of "[object Object]". */
function resultOption(result) {
  if (result === undefined || result === null) return [];
  const isOpaque = textOrBytes(result) === undefined && typeof result === 'object' && (!result.toString || /\[object \w+\]/.test(String(result)));
  return ['RESULT', isOpaque ? exactJson(result) : (textOrBytes(result) ?? result)];
}

module.exports = { Job, Disque };
