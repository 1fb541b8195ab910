// The client: jobs as calls.

import { DisqueError, Refused, ReplyLost, Unsupported } from './errors.js';
import { ConnectionFailed, Nodes, ask, drop } from './nodes.js';

/** How often a command is sent at most when nodes turn out to be leaving, loading or gone. */
const SENDINGS = 3;
/** Longest wait of one GETJOB; who waits longer asks again, and so hears of better nodes. */
const LONGEST_WAIT = 30_000;

export class Job {
  #disque;

  constructor(disque, [queue, id, body, ...rest]) {
    const told = new Map();
    for (let n = 0; n < rest.length; n += 2) told.set(String(rest[n]), rest[n + 1]);
    this.#disque = disque;
    this.id = String(id);
    this.queue = String(queue);
    this.body = body;
    this.token = Number(told.get('token') ?? 0);
    this.nacks = Number(told.get('nacks') ?? 0);
    this.additionalDeliveries = Number(told.get('additional-deliveries') ?? 0);
    const attributes = (told.get('attributes') ?? []).map(String);
    this.attributes = Object.fromEntries(attributes.flatMap((name, n) => (n % 2 ? [] : [[name, attributes[n + 1]]])));
  }

  get attempt() {
    return 1 + this.nacks + this.additionalDeliveries;
  }

  get text() {
    return this.body.toString();
  }

  json() {
    return JSON.parse(this.text);
  }

  ack() {
    return this.#disque.complete(this.id, undefined, { token: this.token });
  }

  nack(options) {
    return this.#disque.nack(this.id, { token: this.token, ...options });
  }

  working(options) {
    return this.#disque.working(this.id, options);
  }
}

export class Disque {
  #nodes;
  #replyTimeout;
  /** Options that the servers turned out not to know. */
  #lacking = new Set();

  constructor(nodes = 'localhost:7711', options = {}) {
    const { connectTimeout = 3000, replyTimeout = 5000, rounds = 6, refresh = 10_000 } = options;
    this.#replyTimeout = replyTimeout;
    this.#nodes = new Nodes(nodes, { connectTimeout, replyTimeout, rounds, refresh });
  }

  /**
   * Sends a command that may itself take `patience` ms. It goes to another node if this one is leaving or still loads, for then
   * nothing was done. If the connection is lost, only what may be repeated is.
   */
  async #send(words, { patience = 0, repeatable = false, signal } = {}) {
    for (let sending = 1; ; sending++) {
      signal?.throwIfAborted();
      const link = await this.#nodes.take();
      try {
        const reply = await ask(link, words, this.#replyTimeout + patience, signal);
        this.#nodes.giveBack(link);
        return reply;
      } catch (error) {
        const elsewhere = error instanceof Refused && ['LEAVING', 'LOADING'].includes(error.code);
        if (error instanceof Refused && !elsewhere) {
          this.#nodes.giveBack(link);
          throw error;
        }
        drop(link);
        const mayRepeat = sending < SENDINGS && (elsewhere || (repeatable && error instanceof ConnectionFailed));
        if (mayRepeat) continue;
        if (!(error instanceof ConnectionFailed)) throw error;
        const hint = words[0] === 'ADDJOB' ? 'the job may have been added or not' : 'it may have been done or not';
        const { host, port } = link.address;
        throw new ReplyLost(`the connection to ${host}:${port} was lost during ${words[0]}: ${error.message}; ${hint}`);
      }
    }
  }

  async add(queue, body, options = {}) {
    const { timeout = 5000, delay, retry, ttl, replicate, maxLength, asynchronous, sync, attributes = {} } = options;
    const { key, window, replace, keep, priority, group } = options;
    // The second one with a key finds the first.
    const sending = { patience: timeout, repeatable: key !== undefined };
    const words = ['ADDJOB', queue, typeof body === 'string' || Buffer.isBuffer(body) ? body : JSON.stringify(body), timeout];
    for (const [name, ms] of Object.entries({ DELAY: delay, RETRY: retry, TTL: ttl, WINDOW: window, KEEP: keep })) {
      if (ms !== undefined) words.push(name, duration(ms));
    }
    if (replicate !== undefined) words.push('REPLICATE', replicate);
    if (maxLength !== undefined) words.push('MAXLEN', maxLength);
    if (key !== undefined) words.push('DEDUP', key);
    if (priority !== undefined) words.push('PRIORITY', priority);
    if (group !== undefined) words.push('GROUP', group);
    if (replace) words.push('REPLACE');
    if (asynchronous) words.push('ASYNC');
    if (sync) words.push('SYNC');
    const extras = Object.entries(attributes).flatMap(([name, value]) => ['ATTR', name, value]);
    if (extras.length > 0 && !this.#lacking.has('ATTR')) {
      try {
        return String(await this.#send([...words, ...extras], sending));
      } catch (error) {
        if (!isSyntaxError(error)) throw error;
      }
      // If it was this option, the job is added without it; any other mistake is found again.
      const id = String(await this.#send(words, sending));
      this.#lacking.add('ATTR');
      return id;
    }
    return String(await this.#send(words, sending));
  }

  async fetch(queues, { count = 1, timeout = 5000, lease, signal } = {}) {
    const names = [queues].flat();
    if (names.length === 0) throw new TypeError('name at least one queue');
    const until = performance.now() + timeout;
    for (;;) {
      const wait = Math.ceil(Math.min(LONGEST_WAIT, until - performance.now()));
      const withAttributes = !this.#lacking.has('WITHATTRS');
      const words = ['GETJOB', ...(wait > 0 ? ['TIMEOUT', wait] : ['NOHANG']), 'COUNT', count, 'WITHCOUNTERS'];
      if (lease !== undefined) words.push('LEASE', duration(lease));
      if (withAttributes) words.push('WITHTOKEN', 'WITHATTRS');
      let rows;
      try {
        rows = await this.#send([...words, 'FROM', ...names], { patience: Math.max(wait, 0), repeatable: true, signal });
      } catch (error) {
        if (!withAttributes || !isSyntaxError(error)) throw error;
        this.#lacking.add('WITHATTRS');
        continue;
      }
      if (rows || wait <= 0) return (rows ?? []).map((row) => new Job(this, row));
    }
  }

  async *jobs(queues, { signal } = {}) {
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

  async #onJobs(name, ids, options = { repeatable: true }) {
    return ids.length === 0 ? 0 : Number(await this.#send([name, ...ids], options));
  }

  ack(...ids) {
    return this.#onJobs('ACKJOB', ids.flat());
  }

  async complete(id, result, { token } = {}) {
    const words = ['ACKJOB', id, ...fence(token), ...(result === undefined ? [] : ['RESULT', result])];
    return Number(await this.#send(words, { repeatable: true }));
  }

  async wait(ids, { timeout = 30_000 } = {}) {
    const names = [ids].flat();
    if (names.length === 0) return [];
    const rows = await this.#send(['WAITJOB', 'TIMEOUT', Math.max(1, Math.round(timeout)), ...names], { patience: timeout, repeatable: true });
    return rows.map(([id, state, reason, result]) => ({
      id: String(id),
      state: String(state),
      ...(reason === null ? {} : { reason: String(reason) }),
      ...(result === null ? {} : { result }),
    }));
  }

  async call(queue, body, { timeout = 30_000, ...options } = {}) {
    // Nobody waits for the result longer than this.
    const id = await this.add(queue, body, { keep: timeout + 60_000, ...options });
    const [{ result }] = await this.wait(id, { timeout });
    return result;
  }

  cancel(...ids) {
    return this.#onJobs('CANCEL', ids.flat());
  }

  async nack(ids, { delay, reason, dead = false, token } = {}) {
    const names = [ids].flat();
    const options = fence(token);
    if (delay !== undefined) options.push('DELAY', duration(delay));
    if (dead) options.push('DEAD');
    if (reason !== undefined) options.push('REASON', reason);
    if (options.length > 0 && !this.#lacking.has('NACK')) {
      try {
        return Number(await this.#send(['NACK', ...names, ...options]));
      } catch (error) {
        // Servers without these options take their words for IDs.
        if (!isSyntaxError(error) && error.code !== 'BADID') throw error;
      }
    }
    if (dead) throw new Unsupported('this server keeps no dead jobs: acknowledge the job, and add it to a queue of your own');
    const count = await this.#onJobs('NACK', names, {});
    if (options.length > 0) this.#lacking.add('NACK');
    return count;
  }

  async working(id, { lease } = {}) {
    const words = lease === undefined ? ['WORKING', id] : ['WORKING', id, 'FOR', duration(lease)];
    return 1000 * Number(await this.#send(words, { repeatable: true }));
  }

  enqueue(...ids) {
    return this.#onJobs('ENQUEUE', ids.flat());
  }

  async length(queue) {
    return Number(await this.#send(['QLEN', queue], { repeatable: true }));
  }

  async show(id) {
    return fields(await this.#send(['SHOW', id], { repeatable: true }));
  }

  async queue(name) {
    return fields(await this.#send(['QSTAT', name], { repeatable: true }));
  }

  command(...words) {
    return this.#send(words);
  }

  close() {
    this.#nodes.close();
  }

  [Symbol.dispose ?? Symbol.for('dispose')]() {
    this.close();
  }
}

/** Only jobs of groups have tokens. */
function fence(token) {
  return token ? ['TOKEN', token] : [];
}

function isSyntaxError(error) {
  return error instanceof DisqueError && /syntax error/i.test(error.message);
}

/** Milliseconds as the server reads them: whole seconds without a unit, as old servers want them. */
function duration(ms) {
  if (!(ms >= 0)) throw new TypeError(`${ms} is no duration in milliseconds`);
  return ms % 1000 === 0 ? String(ms / 1000) : `${Math.max(1, Math.round(ms))}ms`;
}

function plain(value) {
  return Array.isArray(value) ? value.map(plain) : Buffer.isBuffer(value) ? value.toString() : value;
}

function fields(reply) {
  if (reply === null) return null;
  return Object.fromEntries(reply.flatMap((name, n) => (n % 2 ? [] : [[String(name), plain(reply[n + 1])]])));
}
