// Chooses the node for a command: discovers the members, avoids those that have failed, and prefers the best-connected one.

'use strict';

const { ConnectionFailed } = require('./connection.js');
const { Refused, Unreachable } = require('./errors.js');
const { Gateways } = require('./gateways.js');
const { Pool } = require('./pool.js');
const { settlesWithin, sleep } = require('./timing.js');
const { SILENCE, findBetterNode, isComplete, nameOf, readView } = require('./views.js');

/**
 * @typedef {import('./connection.js').Address} Address
 * @typedef {{ pool: Pool, reply: any }} Greeted
 * @typedef {object} Calls The commands under way. A search goes on only while one waits for it.
 * @property {number} active
 * @property {number} urgent How many of them have a deadline.
 * @property {boolean} isClosed Whether the connections close after the last.
 */

/** How many connections to a load balancer may lead to a node that is leaving before the client gives up on it. */
const BALANCED_ATTEMPTS = 10;
/** For this long, a node that failed is tried after all others. */
const PENALTY = 60_000;
/** After this time, a node that failed is worth leaving a silent one for. It may only have restarted. */
const RECOVERY = 6000;
/** Connections to a node other than the current one are closed after this time without use. */
const IDLE = 10_000;
const DEFAULT_ROUNDS = 6;
/** The time between two comparisons of the nodes' views. */
const COMPARE_INTERVAL = 1000;
/** What node-redis makes of a TLS port's answer to plain text. */
const TLS_ALERT = 'Unknown RESP type 21';

/** A seed and an announced address can be the same node, so failures are recorded by ID too. @param {Address} address */
const keysOf = (address) => [nameOf(address), ...(address.id ? [address.id] : [])];
/** @type {(a: Address, b: Address) => boolean} */
const isSame = (a, b) => keysOf(a).some((key) => keysOf(b).includes(key));

/** @param {unknown} error */
const isAuthenticationError = (error) =>
  error instanceof Refused && ['NOAUTH', 'WRONGPASS', 'NOPERM'].includes(error.code);

/**
 * Returns the error that makes further rounds useless, if a round has had one. A refused login does only if every node that
 * answers refuses it: one alone may be new, and have no users yet.
 *
 * @param {Error[]} errors
 */
function finalRefusal(errors) {
  const refusals = errors.filter((error) => error instanceof Refused);
  if (refusals.every(isAuthenticationError)) return refusals[0];
  return refusals.find((error) => error.code !== 'LOADING' && !isAuthenticationError(error));
}

class Router {
  /** @type {Address[]} */
  #seeds;
  /** @type {import('./views.js').View['listed']} The members according to the last HELLO, best first. */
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
  #calls;
  /** @type {Promise<void> | undefined} */
  #comparing;
  #comparedAt = -Infinity;
  #movedAt = -Infinity;

  /**
   * @param {Address[]} seeds
   * @param {import('./connection.js').Settings} settings
   * @param {{ rounds?: number, refresh?: number }} options
   * @param {Calls} calls
   */
  constructor(seeds, settings, { rounds = DEFAULT_ROUNDS, refresh = 10_000 }, calls) {
    this.#seeds = seeds;
    this.#settings = settings;
    this.#rounds = rounds;
    this.#refresh = refresh;
    this.#calls = calls;
  }

  /** The next command searches for a node. */
  distrustCurrent() {
    this.#checkedAt = -Infinity;
  }

  closePools() {
    for (const pool of this.#pools.values()) pool.close();
    this.#pools.clear();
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

  /**
   * One address for each known node. `first` and the current node lead, and nodes that failed recently come last.
   *
   * @param {Address} [first]
   */
  nodes(first) {
    const all = [first, this.#current?.address, ...this.#members].filter((node) => node !== undefined);
    return this.#healthyFirst(all.filter((node, at) => all.findIndex((other) => isSame(node, other)) === at));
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
  async hasMovedSince(time) {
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
    // A node that has failed may be back if the current one hears it, or hears nobody and so cannot tell.
    const mayBeBack = (/** @type {Address} */ node) =>
      performance.now() - this.#failedAt(node) >= RECOVERY &&
      (current.reach <= 1 || current.listed.some((member) => member.priority === 1 && isSame(member, node)));
    const better = await findBetterNode(
      current,
      others.map((address) => ({ address, isAvoided: this.#hasFailed(address) && !mayBeBack(address) })),
      (address) => this.#view(address),
    );
    const pool = better && this.#pools.get(nameOf(better.address));
    if (!better || !pool || this.#current !== from) return;
    this.#adopt(pool.address, better.view);
    this.#current = pool;
    this.#checkedAt = this.#movedAt = performance.now();
  }

  /** Resolves to nothing if the node does not answer, or another has taken its address. @param {Address} node */
  async #view(node) {
    if (this.#calls.isClosed && this.#calls.active === 0) return undefined;
    const asking = this.#connect(node).then((pool) => pool.ask(['HELLO']));
    if (!(await settlesWithin(asking, SILENCE))) this.recordFailure(node);
    const view = readView(node, await asking.catch(() => undefined));
    return view?.id === node.id || this.#seeds.includes(node) ? view : undefined;
  }

  /** @param {Address} node */
  #hasFailed(node) {
    return keysOf(node).some((key) => performance.now() - (this.#failures.get(key) ?? -Infinity) < PENALTY);
  }

  /** @param {Address} node */
  recordFailure(node) {
    for (const [key, time] of this.#failures) if (performance.now() - time >= PENALTY) this.#failures.delete(key);
    for (const key of keysOf(node)) this.#failures.set(key, performance.now());
  }

  /** @param {Address} node */
  forgetFailure(node) {
    for (const key of keysOf(node)) this.#failures.delete(key);
  }

  /** Each address of the members and the seeds, once. @param {Address[]} [further] */
  known(further = []) {
    return [...new Map([...further, ...this.#seeds, ...this.#members].map((node) => [nameOf(node), node])).values()];
  }

  /**
   * @param {Address} node
   * @param {Address[]} [further]
   */
  #othersThan(node, further) {
    return this.known(further).filter((other) => !isSame(node, other));
  }

  /** @param {Address} node */
  hasAlternativeTo(node) {
    return (
      !this.isProxied && this.#othersThan(node).some((other) => performance.now() - this.#failedAt(other) >= RECOVERY)
    );
  }

  /** @param {Address} node */
  #failedAt(node) {
    return Math.max(...keysOf(node).map((key) => this.#failures.get(key) ?? -Infinity));
  }

  /** Of the nodes that have failed, the one that did so last comes last. @param {Address[]} nodes */
  #healthyFirst(nodes) {
    const rank = (/** @type {Address} */ node) => (this.#hasFailed(node) ? this.#failedAt(node) : -1);
    return nodes.toSorted((a, b) => rank(a) - rank(b));
  }

  /** The next command checks the node first. @param {Pool} pool */
  suspect(pool) {
    if (pool === this.#current) this.#checkedAt = -Infinity;
    if (pool.failure?.timedOut && this.#pools.get(nameOf(pool.address)) === pool) {
      this.recordFailure(pool.address);
      pool.close(pool.failure);
    }
  }

  /** The pool to use, if that needs no waiting. @param {Address} [prefer] */
  ready(prefer) {
    const pool = this.#current;
    const isFresh = pool && !pool.failure && performance.now() - this.#checkedAt < this.#refresh;
    return isFresh && (!prefer || prefer === pool.address) ? pool : undefined;
  }

  /** @param {Address} [prefer] */
  async route(prefer) {
    if (prefer && prefer !== this.#current?.address && !this.#hasFailed(prefer)) {
      const pool = await this.#connect(prefer).catch(() => undefined);
      if (pool) return pool;
    }
    return this.ready() ?? (this.#choosing ??= this.#choose().finally(() => (this.#choosing = undefined)));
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
  reach(node) {
    const name = nameOf(node);
    const seeds = this.#seeds.filter((seed) => !this.#isMember(seed) && (this.isProxied || !this.#hasFailed(seed)));
    if (seeds.length === 0 || !this.#isMember(node)) return this.#connect(node);
    const reaching =
      this.#reaching.get(name) ?? this.#connectAnyWay(node, seeds).finally(() => this.#reaching.delete(name));
    this.#reaching.set(name, reaching);
    return reaching;
  }

  /**
   * @param {Address} node
   * @param {Address[]} seeds
   */
  async #connectAnyWay(node, seeds) {
    const throughSeeds = async () => {
      const cluster = { seeds, size: this.#members.length, timeout: this.#settings.replyTimeout };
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
      if (this.#calls.active > 0) this.recordFailure(node);
      throw error;
    }
    if (isNew) this.forgetFailure(node);
    return pool;
  }

  /** @param {Pool} pool */
  #maintain(pool) {
    if (pool.failure) this.suspect(pool);
    else if (pool !== this.#current && pool.idle >= IDLE) pool.close();
    for (const [name, other] of this.#pools) if (other.failure && other.idle > 0) this.#pools.delete(name);
  }

  /** Tries all nodes, round after round, for as long as a caller waits. */
  async #choose() {
    /** @type {Map<string, Error>} */
    const errors = new Map();
    for (let round = 0; round < this.#rounds && this.#calls.active > 0; round++) {
      if (round > 0) await sleep(Math.min(25 * 2 ** round, 2000));
      const pool = await this.#round(errors);
      if (pool) {
        this.#checkedAt = performance.now();
        return (this.#current = pool);
      }
      const refusal = finalRefusal([...errors.values()]);
      if (refusal) throw refusal;
    }
    const reasons = [...errors].map(([name, error]) => `${name}: ${error.message}`).join('; ');
    const advice = reasons.includes(TLS_ALERT)
      ? 'the port speaks TLS, so use a disques:// address'
      : 'is a server running there?';
    throw new Unreachable(`no node could be reached (${reasons}); ${advice}`);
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
    /** @type {Promise<Greeted>[]} */
    const late = [];
    while (this.#calls.active > 0) {
      const candidates = [...(this.#current ? [this.#current.address] : []), ...this.#members, ...this.#seeds];
      const node = [...(this.isProxied ? this.#seeds : []), ...this.#healthyFirst(candidates)].find(
        (candidate) => !visited.has(nameOf(candidate)),
      );
      if (!node) break;
      visited.add(nameOf(node));
      const open = this.#pools.get(nameOf(node));
      try {
        const { pool, reply } = await this.#greet(node, open, late);
        if (nameOf(pool.address) !== nameOf(node)) visited.delete(nameOf(node));
        const { priority, isBest } = await this.#assess(pool, reply);
        if (isBest) return pool;
        if (!fallback || priority < fallback.priority) fallback = { pool, priority };
      } catch (error) {
        if (open) this.suspect(open);
        errors.set(nameOf(node), /** @type {Error} */ (error));
      }
    }
    return fallback?.pool;
  }

  /**
   * Asks a node for its view. While a call with a deadline waits, a silent node is given up early unless it is the last.
   *
   * @param {Address} node
   * @param {Pool | undefined} open The node's pool so far.
   * @param {Promise<Greeted>[]} late The greetings that were given up. One that still succeeds, as after slow DNS, is returned instead.
   */
  async #greet(node, open, late) {
    const greeting = this.#connect(node).then(async (pool) => ({
      pool,
      reply: await (pool === open ? pool.ask(['HELLO']) : pool.greeting),
    }));
    const first = Promise.race([greeting, ...late]);
    while (!(await settlesWithin(first, SILENCE))) {
      if (this.#calls.urgent === 0 || !this.hasAlternativeTo(node)) continue;
      this.recordFailure(node);
      late.push(greeting.catch(() => new Promise(() => {})));
      throw new ConnectionFailed(`no reply in ${SILENCE} ms`, { timedOut: true });
    }
    const greeted = await first;
    late.length = 0;
    this.forgetFailure(greeted.pool.address);
    return greeted;
  }

  /**
   * Like `#learn`. An address that no node announces may be a load balancer, so it is asked again for a better node.
   *
   * @param {Pool} pool
   * @param {any} reply
   */
  async #assess(pool, reply) {
    let standing = this.learn(pool.address, reply);
    for (let attempt = 1; attempt < BALANCED_ATTEMPTS && !standing.isBest && !this.#isMember(pool.address); attempt++) {
      try {
        const other = await pool.reconnect();
        if (other) standing = this.learn(pool.address, other);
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
  learn(node, reply) {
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

module.exports = { BALANCED_ATTEMPTS, isAuthenticationError, Router };
