// Node discovery, failover, and the rules for sending a command again.

'use strict';

const { ConnectionFailed } = require('./connection.js');
const { DeadlinePassed } = require('./deadline.js');
const { Refused, ReplyLost, Unreachable } = require('./errors.js');
const { Gateways } = require('./gateways.js');
const { addresses } = require('./nodes.js');
const { given } = require('./options.js');
const { Outage } = require('./outage.js');
const { isUnavailable, Pool } = require('./pool.js');
const { RawCommands } = require('./raw-commands.js');
const { isNoReplicas, wasAdmitted } = require('./replies.js');
const { Semaphore, abortable, settlesWithin, sleep } = require('./timing.js');
const { validateTls } = require('./tls.js');
const { SILENCE, findBetterNode, isComplete, nameOf, readView } = require('./views.js');

/**
 * @typedef {import('./connection.js').Address} Address
 * @typedef {import('./connection.js').Word} Word
 * @typedef {object} SendOptions
 * @property {import('./pool.js').Lane} [lane]
 * @property {number} [patience] How long the command itself may wait.
 * @property {boolean} [repeatable] Whether the command may be sent again after its reply was lost.
 * @property {AbortSignal} [signal]
 * @property {Address} [prefer] The node to use while it is reachable.
 * @property {Deadline} [deadline]
 * @property {Sendings} [sendings] Is filled in.
 * @typedef {import('./deadline.js').Deadline} Deadline
 * @typedef {object} Sendings What has happened to a command that has failed.
 * @property {string} [command]
 * @property {Address} [node] Where it was last sent.
 * @property {Error} [loss] The `ReplyLost` of a sending that got no reply.
 * @property {boolean} [hasMoved] Whether the client has gone to a better-connected node after a NOREPL.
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
const DEFAULT_ROUNDS = 6;
/** The time between two comparisons of the nodes' views. */
const COMPARE_INTERVAL = 1000;

/** A seed and an announced address can be the same node, so failures are recorded by ID too. @param {Address} address */
const keysOf = (address) => [nameOf(address), ...(address.id ? [address.id] : [])];
/** @type {(a: Address, b: Address) => boolean} */
const isSame = (a, b) => keysOf(a).some((key) => keysOf(b).includes(key));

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
  /** @type {Address[]} The last list with several members. A node that was removed lists only itself. */
  #formerMembers = [];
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
  /** How many of the commands under way have a deadline. */
  #urgent = 0;
  #lastReplyAt = -Infinity;
  /** @type {Outage | undefined} */
  #outage;
  /** @type {Promise<void> | undefined} */
  #comparing;
  #comparedAt = -Infinity;
  #movedAt = -Infinity;
  #isClosed = false;

  /**
   * @param {string | string[]} nodes
   * @param {import('./index.d.ts').DisqueOptions} options
   */
  constructor(nodes, options) {
    const { connectTimeout = 3000, replyTimeout = 5000, rounds = DEFAULT_ROUNDS, refresh = 10_000, poolSize = 8, maxBlocking = 64 } = options;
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

  /** Whether the application has asked for more rounds than the default, and so wants its calls to outlast an outage. */
  get isPersistent() {
    return this.#rounds > DEFAULT_ROUNDS;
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
   * Sends an idempotent command that waits until a time. If all connections for such commands stay in use, it waits
   * only briefly, so the caller must repeat it until then.
   *
   * @param {(wait: number) => Word[]} build
   * @param {number} until On the clock of `performance.now()`.
   * @param {AbortSignal} [signal]
   * @param {Deadline} [deadline]
   */
  async block(build, until, signal, deadline) {
    const left = () => Math.max(1, Math.ceil(until - performance.now()));
    if (!(await this.#blocking.acquire(Math.min(POLL_INTERVAL, left()), signal))) {
      return this.exchange(() => build(POLL_WAIT), { lane: 'poll', repeatable: true, signal, deadline });
    }
    try {
      return await this.exchange(() => build(left()), { lane: 'blocking', patience: left(), repeatable: true, signal, deadline });
    } finally {
      this.#blocking.release();
    }
  }

  /**
   * Sends a command, and again at another node if that is safe: it was not sent, was refused by a node that is leaving or
   * loading, or by one that lacks replicas while another reaches more members, or is repeatable.
   *
   * @param {() => Word[]} build
   * @param {SendOptions} [options]
   * @returns {Promise<{ reply: any, node: Address }>}
   */
  async exchange(build, options = {}) {
    const { signal, prefer, deadline, sendings = {} } = options;
    this.#active++;
    if (deadline) this.#urgent++;
    try {
      for (let attempt = 1; ; attempt++) {
        signal?.throwIfAborted();
        if (deadline && this.#outage?.isOver === false) await this.#failDuring(this.#outage, deadline);
        const pool = this.#ready(prefer) ?? (await this.within(deadline, abortable(this.#route(attempt === 1 ? prefer : undefined), signal)));
        signal?.throwIfAborted();
        deadline?.signal?.throwIfAborted();
        const [words, sentAt] = [build(), performance.now()];
        const command = (sendings.command = String(words[0]));
        sendings.node = pool.address;
        try {
          const reply = await this.#ask(pool, words, options);
          return { reply, node: pool.address };
        } catch (error) {
          if (error instanceof ConnectionFailed && error.sent) sendings.loss = publicError(error, pool.address, command);
          if (isNoReplicas(error)) sendings.hasMoved = await this.#hasMovedSince(sentAt);
          if (this.#isWorthRepeating(pool, error, attempt, { ...options, sendings })) continue;
          throw error instanceof ConnectionFailed ? publicError(error, pool.address, command) : error;
        }
      }
    } catch (error) {
      if (deadline && error instanceof Unreachable) this.#beginOutage();
      // Unreachable would say that nothing was added.
      throw error instanceof Unreachable && sendings.command === 'ADDJOB' && sendings.loss ? sendings.loss : error;
    } finally {
      if (deadline) this.#urgent--;
      this.#leave();
    }
  }

  /**
   * @param {Pool} pool
   * @param {Word[]} words
   * @param {SendOptions} options
   */
  async #ask(pool, words, options) {
    const { deadline, repeatable } = options;
    const asking = pool.ask(words, deadline && repeatable ? { ...options, mayLeave: () => this.#hasAlternativeTo(pool.address) } : options);
    try {
      const reply = await (deadline ? deadline.race(asking, () => this.#lastReplyAt) : asking);
      this.#noteReply();
      return reply;
    } catch (error) {
      if (error instanceof Refused) this.#noteReply();
      if (!(error instanceof DeadlinePassed)) throw error;
      this.#avoid(pool);
      this.#beginOutage();
      const sent = !repeatable || words[0] === 'ADDJOB' || words[0] === 'CANCEL';
      throw publicError(new ConnectionFailed(`no reply within the call's ${deadline?.length} ms`, { sent }), pool.address, String(words[0]));
    }
  }

  /**
   * Records what an error says about a node, and returns whether the command is to be sent again.
   *
   * @param {Pool} pool
   * @param {unknown} error
   * @param {number} attempt
   * @param {SendOptions} options
   */
  #isWorthRepeating(pool, error, attempt, { repeatable, sendings }) {
    if (isNoReplicas(error)) return attempt < ATTEMPTS && !wasAdmitted(error) && sendings?.hasMoved;
    if (!isUnavailable(error) && !(error instanceof ConnectionFailed)) return false;
    this.#suspect(pool);
    // HELLO does not show that a node cannot write.
    if (error instanceof Refused ? error.code === 'MISCONF' : error instanceof ConnectionFailed && error.timedOut) this.#recordFailure(pool.address);
    const wasSent = error instanceof ConnectionFailed && error.sent;
    return attempt < (pool.isBalanced && isUnavailable(error) ? BALANCED_ATTEMPTS : ATTEMPTS) && (repeatable || !wasSent);
  }

  /**
   * Waits for a step of a call that sends no job. Rejects with `Unreachable` at the deadline.
   *
   * @template T
   * @param {Deadline | undefined} deadline
   * @param {Promise<T>} step
   */
  async within(deadline, step) {
    try {
      return await (deadline ? deadline.race(step, () => this.#lastReplyAt) : step);
    } catch (error) {
      if (!(error instanceof DeadlinePassed)) throw error;
      this.#beginOutage();
      throw new Unreachable(`no node has answered within the call's ${deadline?.length} ms (${this.#known().map(nameOf).join(', ')})`);
    }
  }

  #noteReply() {
    this.#lastReplyAt = performance.now();
    this.#endOutage();
  }

  #beginOutage() {
    this.#checkedAt = -Infinity;
    if (this.#outage?.isOver !== false && this.#active > 0) this.#outage = new Outage(this.#known(), this.#settings, (node) => this.#forgetFailure(node));
  }

  #endOutage() {
    this.#outage?.end();
    this.#outage = undefined;
  }

  /**
   * Throws unless a node is back. If all nodes refuse connections, only tasks fail at once; other calls go on to their rounds.
   *
   * @param {Outage} outage
   * @param {Deadline} deadline
   */
  async #failDuring(outage, deadline) {
    await abortable(outage.check(this.#known()), deadline.signal);
    if (outage.isOver || !(outage.hasSilentAddress || (deadline.isOfTask && !this.isPersistent))) return;
    throw new Unreachable(`no node could be reached (${this.#known().map(nameOf).join(', ')}); calls fail at once until one answers`);
  }

  /** Moves to a node that reaches more members than the current one, if there is one. It asks at most once a second, and never rejects. */
  compareViews() {
    if (this.#comparing || performance.now() - this.#comparedAt < COMPARE_INTERVAL) return this.#comparing;
    return (this.#comparing = this.#compare().finally(() => {
      this.#comparing = undefined;
      this.#comparedAt = performance.now();
    }));
  }

  /** @param {number} time */
  async #hasMovedSince(time) {
    await this.compareViews();
    return this.#movedAt > time;
  }

  async #compare() {
    const from = this.#current;
    const others = from ? this.#othersThan(from.address, this.#formerMembers) : [];
    if (!from || others.length === 0 || this.isProxied) return;
    const asking = this.#view(from.address);
    const current = (await settlesWithin(asking, SILENCE)) ? await asking : undefined;
    if (!current || isComplete(current)) return;
    const better = await findBetterNode(current, others.map((address) => ({ address, isAvoided: this.#hasFailed(address) })), (address) => this.#view(address));
    const pool = better && this.#pools.get(nameOf(better.address));
    if (!better || !pool || this.#current !== from) return;
    this.#adopt(pool.address, better.view);
    this.#current = pool;
    this.#checkedAt = this.#movedAt = performance.now();
  }

  /** Resolves to nothing if the node does not answer, or another has taken its address. @param {Address} node */
  async #view(node) {
    if (this.#isClosed && this.#active === 0) return undefined;
    const asking = this.#connect(node).then((pool) => pool.ask(['HELLO']));
    if (!(await settlesWithin(asking, SILENCE))) this.#recordFailure(node);
    const view = readView(node, await asking.catch(() => undefined));
    return view?.id === node.id || this.#seeds.includes(node) ? view : undefined;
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
    this.#endOutage();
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

  /** @param {Address} node */
  #forgetFailure(node) {
    for (const key of keysOf(node)) this.#failures.delete(key);
  }

  /** Each address of the members and the seeds, once. @param {Address[]} [further] */
  #known(further = []) {
    return [...new Map([...further, ...this.#seeds, ...this.#members].map((node) => [nameOf(node), node])).values()];
  }

  /**
   * @param {Address} node
   * @param {Address[]} [further]
   */
  #othersThan(node, further) {
    return this.#known(further).filter((other) => !isSame(node, other));
  }

  /** @param {Address} node */
  #hasAlternativeTo(node) {
    return !this.isProxied && this.#othersThan(node).some((other) => !this.#hasFailed(other));
  }

  /** @param {Pool} pool */
  #avoid(pool) {
    this.#recordFailure(pool.address);
    this.#suspect(pool);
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
    const isNew = !pool || pool.failure !== undefined;
    try {
      if (!pool || isNew) {
        pool = this.#open(node);
        this.#pools.set(nameOf(node), pool);
      }
      await pool.greeting;
    } catch (error) {
      if (this.#active > 0) this.#recordFailure(node);
      throw error;
    }
    if (isNew) this.#forgetFailure(node);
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
        const { pool, reply } = await this.#greet(node, open);
        const { priority, isBest } = await this.#assess(pool, reply);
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
   * Asks a node for its view. While a call with a deadline waits, a silent node is given up early unless it is the last.
   *
   * @param {Address} node
   * @param {Pool} [open] The node's pool so far.
   */
  async #greet(node, open) {
    const greeting = this.#connect(node).then(async (pool) => ({ pool, reply: await (pool === open ? pool.ask(['HELLO']) : pool.greeting) }));
    while (!(await settlesWithin(greeting, SILENCE))) {
      if (this.#urgent === 0 || !this.#hasAlternativeTo(node)) continue;
      this.#recordFailure(node);
      throw new ConnectionFailed(`no reply in ${SILENCE} ms`, { timedOut: true });
    }
    const greeted = await greeting;
    this.#forgetFailure(node);
    return greeted;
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
    const view = readView(node, reply);
    return view ? this.#adopt(node, view) : { priority: 1, isBest: true };
  }

  /**
   * @param {Address} node
   * @param {import('./views.js').View} view
   */
  #adopt(node, { id, priority, listed }) {
    node.id = id;
    const members = listed.filter(({ host }) => host).sort((a, b) => a.priority - b.priority);
    // A lone node may know itself by an address that clients cannot use.
    this.#members = listed.length > 1 ? members : [];
    if (listed.length > 1) this.#formerMembers = members;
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
