// Node discovery, failover, and the rules for sending a command again.

'use strict';

const { ConnectionFailed } = require('./connection.js');
const { Refused, ReplyLost, Unreachable } = require('./errors.js');
const { Gateways } = require('./gateways.js');
const { addresses } = require('./nodes.js');
const { given } = require('./options.js');
const { isUnavailable, Pool } = require('./pool.js');
const { RawCommands } = require('./raw-commands.js');
const { Semaphore, abortable, sleep } = require('./timing.js');
const { validateTls } = require('./tls.js');

/**
 * @typedef {import('./connection.js').Address} Address
 * @typedef {import('./connection.js').Word} Word
 * @typedef {object} SendOptions
 * @property {import('./pool.js').Lane} [lane]
 * @property {number} [patience] How long the command itself may wait.
 * @property {boolean} [repeatable] Whether the command may be sent again after its reply was lost.
 * @property {AbortSignal} [signal]
 * @property {Address} [prefer] The node to use while it is reachable.
 */

/** How often a command is sent at most. */
const ATTEMPTS = 3;
/** How many connections to a load balancer may lead to a node that is leaving before the client gives up on it. */
const BALANCED_ATTEMPTS = 10;
/** For this long, a node that failed is tried after all others. */
const PENALTY = 60_000;
/** Connections to a node other than the current one are closed after this time without use. */
const IDLE = 10_000;
/** A blocking command that gets no connection of its own polls at this interval, waiting `POLL_WAIT` each time. */
const POLL_INTERVAL = 1000;
const POLL_WAIT = 2;

/** @param {Address} address */
const nameOf = ({ host, port }) => `${host}:${port}`;
/** A seed and an announced address can be the same node, so failures are recorded by ID too. @param {Address} address */
const keysOf = (address) => [nameOf(address), ...(address.id ? [address.id] : [])];

/** @param {unknown} error */
const isAuthenticationError = (error) => error instanceof Refused && ['NOAUTH', 'WRONGPASS', 'NOPERM'].includes(error.code);

/**
 * @param {string} name
 * @param {number} value
 */
function positive(name, value) {
  if (!(value > 0)) throw new TypeError(`${name} must be a positive number, not ${value}`);
  return value;
}

class Cluster {
  /** @type {Address[]} */
  #seeds;
  /** @type {Address[]} The members according to the last HELLO, best first. */
  #members = [];
  /** @type {Map<string, number>} When nodes last failed. */
  #failures = new Map();
  /** @type {Map<string, Pool>} */
  #pools = new Map();
  /** @type {Pool | undefined} */
  #current;
  #checkedAt = -Infinity;
  /** @type {Promise<Pool> | undefined} All callers share one search. */
  #choosing;
  /** @type {import('./connection.js').Settings} */
  #settings;
  #gateways = new Gateways();
  /** @type {Map<string, Promise<Pool>>} Concurrent commands to one node share a search. */
  #reaching = new Map();
  #rounds;
  #refresh;
  #blocking;
  #raw;
  #active = 0;
  #isClosed = false;

  /**
   * @param {string | string[]} nodes
   * @param {import('./index.d.ts').DisqueOptions} options
   */
  constructor(nodes, options) {
    const { connectTimeout = 3000, replyTimeout = 5000, rounds = 6, refresh = 10_000, poolSize = 8, maxBlocking = 64 } = options;
    const tls = typeof options.tls === 'object' && options.tls ? given(options.tls) : {};
    if (options.tls) validateTls(tls);
    this.#seeds = addresses(nodes).map((seed) => ({ ...seed, tls: seed.tls || Boolean(options.tls) }));
    this.#settings = { connectTimeout, replyTimeout, poolSize, tls, seedHosts: this.#seeds.map(({ host }) => host) };
    this.#rounds = rounds;
    this.#refresh = refresh;
    this.#blocking = new Semaphore(positive('maxBlocking', maxBlocking));
    this.#raw = new RawCommands(positive('poolSize', poolSize));
  }

  get replyTimeout() {
    return this.#settings.replyTimeout;
  }

  get isProxied() {
    return this.#gateways.isProxied;
  }

  /** The members according to the last HELLO. */
  get members() {
    return this.#members;
  }

  /**
   * Adds nodes that another client with the same settings has discovered. They are tried after the other seeds.
   *
   * @param {{ host: string, port: number }[]} nodes
   */
  addSeeds(nodes) {
    this.#seeds.push(...nodes.map(({ host, port }) => ({ ...this.#seeds[0], host, port })));
  }

  /** Names the connections that are opened from now on. @param {string} name */
  setName(name) {
    this.#settings.name = name;
  }

  /**
   * @param {Word[]} words
   * @param {SendOptions} [options]
   * @returns {Promise<any>}
   */
  async send(words, options) {
    return (await this.exchange(() => words, options)).reply;
  }

  /**
   * Sends a command of unknown duration on a connection of its own.
   *
   * @param {Word[]} words
   */
  raw(words) {
    return this.#raw.run(words[0], () => this.send(words, { lane: 'raw' }));
  }

  /**
   * Sends an idempotent command that waits until `deadline`. If all connections for such commands stay in use, it waits
   * only briefly, so the caller must repeat it until the deadline.
   *
   * @param {(wait: number) => Word[]} build
   * @param {number} deadline On the clock of `performance.now()`.
   * @param {AbortSignal} [signal]
   */
  async block(build, deadline, signal) {
    const left = () => Math.max(1, Math.ceil(deadline - performance.now()));
    if (!(await this.#blocking.acquire(Math.min(POLL_INTERVAL, left()), signal))) {
      return this.exchange(() => build(POLL_WAIT), { lane: 'poll', repeatable: true, signal });
    }
    try {
      return await this.exchange(() => build(left()), { lane: 'blocking', patience: left(), repeatable: true, signal });
    } finally {
      this.#blocking.release();
    }
  }

  /**
   * Sends a command, and again at another node if that is safe: it was not sent, was refused by a node that is leaving or
   * loading, or is repeatable.
   *
   * @param {() => Word[]} build
   * @param {SendOptions} [options]
   * @returns {Promise<{ reply: any, node: Address }>}
   */
  async exchange(build, options = {}) {
    const { repeatable = false, signal, prefer } = options;
    this.#active++;
    try {
      for (let attempt = 1; ; attempt++) {
        signal?.throwIfAborted();
        const pool = this.#ready(prefer) ?? (await abortable(this.#route(attempt === 1 ? prefer : undefined), signal));
        signal?.throwIfAborted();
        const words = build();
        try {
          return { reply: await pool.ask(words, options), node: pool.address };
        } catch (error) {
          if (!isUnavailable(error) && !(error instanceof ConnectionFailed)) throw error;
          this.#suspect(pool);
          // HELLO does not show that a node cannot write.
          if (error instanceof Refused && error.code === 'MISCONF') this.#recordFailure(pool.address);
          const wasSent = error instanceof ConnectionFailed && error.sent;
          const attempts = pool.isBalanced && isUnavailable(error) ? BALANCED_ATTEMPTS : ATTEMPTS;
          if (attempt < attempts && (repeatable || !wasSent)) continue;
          throw error instanceof ConnectionFailed ? publicError(error, pool.address, String(words[0])) : error;
        }
      }
    } finally {
      this.#leave();
    }
  }

  /**
   * Sends a command that does not wait to exactly this node, once.
   *
   * @param {Address} node
   * @param {Word[]} words
   * @param {AbortSignal} [signal] Prevents the command from being sent.
   * @returns {Promise<any>}
   */
  async sendTo(node, words, signal) {
    this.#active++;
    try {
      const pool = await this.#reach(node);
      signal?.throwIfAborted();
      return await pool.ask(words).finally(() => pool.failure && this.#suspect(pool));
    } catch (error) {
      throw error instanceof ConnectionFailed ? publicError(error, node, String(words[0])) : error;
    } finally {
      this.#leave();
    }
  }

  /**
   * One address for each known node. `first` and the current node lead, and nodes that failed recently come last.
   *
   * @param {Address} [first]
   */
  nodes(first) {
    const all = [first, this.#current?.address, ...this.#members].filter((node) => node !== undefined);
    const isSame = (/** @type {Address} */ a, /** @type {Address} */ b) => keysOf(a).some((key) => keysOf(b).includes(key));
    return this.#healthyFirst(all.filter((node, at) => all.findIndex((other) => isSame(node, other)) === at));
  }

  /** Like `nodes`, after asking the cluster. */
  async discover() {
    const { reply, node } = await this.exchange(() => ['HELLO'], { repeatable: true });
    this.#learn(node, reply);
    return this.nodes(node);
  }

  /** Closes all connections once the commands under way have ended. */
  close() {
    this.#isClosed = true;
    if (this.#active > 0) return;
    for (const pool of this.#pools.values()) pool.close();
    this.#pools.clear();
  }

  /** Keeps connections open again after `close`. */
  reopen() {
    this.#isClosed = false;
  }

  #leave() {
    this.#active--;
    if (this.#isClosed) this.close();
  }

  /** @param {Address} node */
  #hasFailed(node) {
    return keysOf(node).some((key) => performance.now() - (this.#failures.get(key) ?? -Infinity) < PENALTY);
  }

  /** @param {Address} node */
  #recordFailure(node) {
    for (const [key, time] of this.#failures) if (performance.now() - time >= PENALTY) this.#failures.delete(key);
    for (const key of keysOf(node)) this.#failures.set(key, performance.now());
  }

  /** @param {Address[]} nodes */
  #healthyFirst(nodes) {
    return nodes.toSorted((a, b) => Number(this.#hasFailed(a)) - Number(this.#hasFailed(b)));
  }

  /** The next command checks the node first. @param {Pool} pool */
  #suspect(pool) {
    if (pool === this.#current) this.#checkedAt = -Infinity;
    if (pool.failure?.timedOut && this.#pools.get(nameOf(pool.address)) === pool) {
      this.#recordFailure(pool.address);
      pool.close(pool.failure);
    }
  }

  /** The pool to use, if that needs no waiting. @param {Address} [prefer] */
  #ready(prefer) {
    const pool = this.#current;
    const isFresh = pool && !pool.failure && performance.now() - this.#checkedAt < this.#refresh;
    return isFresh && (!prefer || prefer === pool.address) ? pool : undefined;
  }

  /** @param {Address} [prefer] */
  async #route(prefer) {
    if (prefer && prefer !== this.#current?.address && !this.#hasFailed(prefer)) {
      const pool = await this.#connect(prefer).catch(() => undefined);
      if (pool) return pool;
    }
    return this.#ready() ?? (this.#choosing ??= this.#choose().finally(() => (this.#choosing = undefined)));
  }

  /** @param {Address} node */
  #open(node) {
    return new Pool(node, this.#settings, (ticking) => this.#maintain(ticking));
  }

  /** @param {Address} address */
  #isMember(address) {
    return this.#members.some((member) => nameOf(member) === nameOf(address));
  }

  /** Like `#connect`, but a member may also be reached through a seed. Only the pool's control lane is then sure to be at it. @param {Address} node */
  #reach(node) {
    const name = nameOf(node);
    const seeds = this.#seeds.filter((seed) => !this.#isMember(seed) && (this.isProxied || !this.#hasFailed(seed)));
    if (seeds.length === 0 || !this.#isMember(node)) return this.#connect(node);
    const reaching = this.#reaching.get(name) ?? this.#connectAnyWay(node, seeds).finally(() => this.#reaching.delete(name));
    this.#reaching.set(name, reaching);
    return reaching;
  }

  /**
   * @param {Address} node
   * @param {Address[]} seeds
   */
  async #connectAnyWay(node, seeds) {
    const throughSeeds = async () => {
      const cluster = { seeds, size: this.#members.length, timeout: this.replyTimeout };
      const pool = await this.#gateways.find(node, cluster, (address) => this.#open(address));
      if (!pool) return undefined;
      const other = this.#pools.get(nameOf(node));
      if (other && !other.failure) pool.close();
      else this.#pools.set(nameOf(node), pool);
      return this.#connect(node);
    };
    const known = this.#pools.get(nameOf(node));
    const searchesFirst = this.isProxied && (!known || known.failure !== undefined);
    let pool = searchesFirst ? await throughSeeds() : undefined;
    try {
      pool ??= await this.#connect(node);
    } catch (error) {
      pool = !searchesFirst && error instanceof ConnectionFailed ? await throughSeeds() : undefined;
      if (!pool) throw error;
    }
    this.#gateways.isProxied = pool.address.via !== undefined;
    return pool;
  }

  /** @param {Address} node */
  async #connect(node) {
    let pool = this.#pools.get(nameOf(node));
    try {
      if (!pool || pool.failure) {
        pool = this.#open(node);
        this.#pools.set(nameOf(node), pool);
      }
      await pool.greeting;
    } catch (error) {
      if (this.#active > 0) this.#recordFailure(node);
      throw error;
    }
    for (const key of keysOf(node)) this.#failures.delete(key);
    return pool;
  }

  /** @param {Pool} pool */
  #maintain(pool) {
    if (pool.failure) this.#suspect(pool);
    else if (pool !== this.#current && pool.idle >= IDLE) pool.close();
    for (const [name, other] of this.#pools) if (other.failure && other.idle > 0) this.#pools.delete(name);
  }

  /** Tries all nodes, round after round, for as long as a caller waits. */
  async #choose() {
    /** @type {Map<string, Error>} */
    const errors = new Map();
    for (let round = 0; round < this.#rounds && this.#active > 0; round++) {
      if (round > 0) await sleep(Math.min(25 * 2 ** round, 2000));
      const pool = await this.#round(errors);
      if (pool) {
        this.#checkedAt = performance.now();
        return (this.#current = pool);
      }
      const refusal = [...errors.values()].find((error) => error instanceof Refused && error.code !== 'LOADING');
      if (refusal) throw refusal;
    }
    const reasons = [...errors].map(([name, error]) => `${name}: ${error.message}`).join('; ');
    throw new Unreachable(`no node could be reached (${reasons}); is a server running there?`);
  }

  /**
   * Tries each address once. A node that knows a better one is used only if the better ones fail.
   *
   * @param {Map<string, Error>} errors
   */
  async #round(errors) {
    const visited = new Set();
    /** @type {{ pool: Pool, priority: number } | undefined} */
    let fallback;
    while (this.#active > 0) {
      const candidates = [...(this.#current ? [this.#current.address] : []), ...this.#members, ...this.#seeds];
      const node = [...(this.isProxied ? this.#seeds : []), ...this.#healthyFirst(candidates)].find((candidate) => !visited.has(nameOf(candidate)));
      if (!node) break;
      visited.add(nameOf(node));
      const open = this.#pools.get(nameOf(node));
      try {
        const pool = await this.#connect(node);
        const { priority, isBest } = await this.#assess(pool, await (pool === open ? pool.ask(['HELLO']) : pool.greeting));
        if (isBest) return pool;
        if (!fallback || priority < fallback.priority) fallback = { pool, priority };
      } catch (error) {
        if (isAuthenticationError(error)) throw error;
        if (open) this.#suspect(open);
        errors.set(nameOf(node), /** @type {Error} */ (error));
      }
    }
    return fallback?.pool;
  }

  /**
   * Like `#learn`. An address that no node announces may be a load balancer, so it is asked again for a better node.
   *
   * @param {Pool} pool
   * @param {any} reply
   */
  async #assess(pool, reply) {
    let standing = this.#learn(pool.address, reply);
    for (let attempt = 1; attempt < BALANCED_ATTEMPTS && !standing.isBest && !this.#isMember(pool.address); attempt++) {
      try {
        const other = await pool.reconnect();
        if (other) standing = this.#learn(pool.address, other);
      } catch {
        break;
      }
    }
    return standing;
  }

  /**
   * Records the members that a node lists in its reply to HELLO.
   *
   * @param {Address} node
   * @param {any} reply
   */
  #learn(node, reply) {
    if (!Array.isArray(reply) || reply.length < 2) return { priority: 1, isBest: true };
    node.id = String(reply[1]);
    const listed = reply.slice(2).map(([id, host, port, priority]) => {
      return { ...node, via: undefined, id: String(id), host: String(host), port: Number(port), priority: Number(priority) };
    });
    const priority = listed.find(({ id }) => id === node.id)?.priority ?? 1;
    const members = listed.filter(({ host }) => host).sort((a, b) => a.priority - b.priority);
    // A lone node may know itself by an address that clients cannot use.
    this.#members = listed.length > 1 ? members : [];
    return { priority, isBest: members.every((member) => member.priority >= priority) };
  }
}

/**
 * @param {ConnectionFailed} error
 * @param {Address} node
 * @param {string} command
 */
function publicError(error, node, command) {
  if (!error.sent) return new Unreachable(`${nameOf(node)} could not be reached: ${error.message}`);
  const hint = command === 'ADDJOB' ? 'the job may have been added or not' : 'it may have been done or not';
  return new ReplyLost(`the connection to ${nameOf(node)} was lost during ${command}: ${error.message}; ${hint}`);
}

module.exports = { isAuthenticationError, positive, Cluster };
