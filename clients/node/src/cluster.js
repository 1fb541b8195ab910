// Sends commands to a cluster: their deadlines, and the rules for sending one again. router.js chooses the node.

'use strict';

const { ConnectionFailed, isHandshakeRefusal } = require('./connection.js');
const { DeadlinePassed } = require('./deadline.js');
const { Refused, ReplyLost, Unreachable } = require('./errors.js');
const { addresses } = require('./nodes.js');
const { given } = require('./options.js');
const { Outage } = require('./outage.js');
const { isUnavailable } = require('./pool.js');
const { RawCommands } = require('./raw-commands.js');
const { isConnectionLimit, isNoReplicas, wasAdmitted } = require('./replies.js');
const { BALANCED_ATTEMPTS, Router, isAuthenticationError } = require('./router.js');
const { Semaphore, abortable, sleep } = require('./timing.js');
const { validateTls } = require('./tls.js');
const { nameOf } = require('./views.js');

/**
 * @typedef {import('./connection.js').Address} Address
 * @typedef {import('./connection.js').Word} Word
 * @typedef {import('./pool.js').Pool} Pool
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
/** A blocking command that gets no connection of its own polls at this interval, waiting `POLL_WAIT` each time. */
const POLL_INTERVAL = 1000;
const POLL_WAIT = 2;
/** The pause before such a poll if the node has refused the connection. */
const REFUSAL_PAUSE = 100;

/**
 * @param {string} name
 * @param {number} value
 */
function positive(name, value) {
  if (!(value > 0)) throw new TypeError(`${name} must be a positive number, not ${value}`);
  return value;
}

class Cluster {
  /** @type {import('./connection.js').Settings} */
  #settings;
  #router;
  #blocking;
  #raw;
  #calls = { active: 0, urgent: 0, isClosed: false };
  #lastReplyAt = -Infinity;
  /** @type {Outage | undefined} */
  #outage;

  /**
   * @param {string | string[]} nodes
   * @param {import('./index.d.ts').DisqueOptions} options
   */
  constructor(nodes, options) {
    const { connectTimeout = 3000, replyTimeout = 5000, poolSize = 8, maxBlocking = 64 } = options;
    const tls = typeof options.tls === 'object' && options.tls ? given(options.tls) : {};
    if (options.tls) validateTls(tls);
    const seeds = addresses(nodes).map((seed) => ({ ...seed, tls: seed.tls || Boolean(options.tls) }));
    this.#settings = {
      connectTimeout,
      replyTimeout,
      poolSize,
      tls,
      seedHosts: seeds.map(({ host }) => host),
    };
    this.#router = new Router(seeds, this.#settings, options, this.#calls);
    this.#blocking = new Semaphore(positive('maxBlocking', maxBlocking));
    this.#raw = new RawCommands(positive('poolSize', poolSize));
  }

  get replyTimeout() {
    return this.#settings.replyTimeout;
  }

  get settings() {
    return this.#settings;
  }

  get isPersistent() {
    return this.#router.isPersistent;
  }

  get members() {
    return this.#router.members;
  }

  /** @param {{ host: string, port: number }[]} nodes */
  addSeeds(nodes) {
    this.#router.addSeeds(nodes);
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
    const poll = () => this.exchange(() => build(POLL_WAIT), { lane: 'poll', repeatable: true, signal, deadline });
    if (!(await this.#blocking.acquire(Math.min(POLL_INTERVAL, left()), signal))) return poll();
    try {
      return await this.exchange(() => build(left()), {
        lane: 'blocking',
        patience: left(),
        repeatable: true,
        signal,
        deadline,
      });
    } catch (error) {
      if (!isConnectionLimit(error)) throw error;
      return await sleep(REFUSAL_PAUSE, signal).then(poll);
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
    this.#calls.active++;
    if (deadline) this.#calls.urgent++;
    try {
      for (let attempt = 1; ; attempt++) {
        signal?.throwIfAborted();
        if (deadline && this.#outage?.isOver === false) await this.#failDuring(this.#outage, deadline);
        const pool =
          this.#router.ready(prefer) ??
          (await this.#within(deadline, abortable(this.#router.route(attempt === 1 ? prefer : undefined), signal)));
        signal?.throwIfAborted();
        deadline?.signal?.throwIfAborted();
        const [words, sentAt] = [build(), performance.now()];
        const command = (sendings.command = String(words[0]));
        sendings.node = pool.address;
        try {
          const reply = await (deadline ? this.#askWithin(deadline, pool, words, options) : pool.ask(words, options));
          this.#noteReply();
          return { reply, node: pool.address };
        } catch (error) {
          if (error instanceof Refused) this.#noteReply();
          if (error instanceof ConnectionFailed && error.sent)
            sendings.loss = publicError(error, pool.address, command);
          if (isNoReplicas(error)) sendings.hasMoved = await this.#router.hasMovedSince(sentAt);
          if (this.#isWorthRepeating(pool, error, attempt, { ...options, sendings })) continue;
          throw error instanceof ConnectionFailed ? publicError(error, pool.address, command) : error;
        }
      }
    } catch (error) {
      if (deadline && error instanceof Unreachable) this.#beginOutage();
      // Unreachable would say that nothing was added.
      throw error instanceof Unreachable && sendings.command === 'ADDJOB' && sendings.loss ? sendings.loss : error;
    } finally {
      if (deadline) this.#calls.urgent--;
      this.#leave();
    }
  }

  /**
   * @param {Deadline} deadline
   * @param {Pool} pool
   * @param {Word[]} words
   * @param {SendOptions} options
   */
  async #askWithin(deadline, pool, words, options) {
    const { repeatable } = options;
    // The spread comes last, because V8 is slow to add a property after one.
    const asking = pool.ask(
      words,
      repeatable ? { mayLeave: () => this.#router.hasAlternativeTo(pool.address), ...options } : options,
    );
    try {
      return await deadline.race(asking, () => this.#lastReplyAt);
    } catch (error) {
      if (!(error instanceof DeadlinePassed)) throw error;
      this.#router.recordFailure(pool.address);
      this.#router.suspect(pool);
      this.#beginOutage();
      const sent = !repeatable || words[0] === 'ADDJOB' || words[0] === 'CANCEL';
      throw publicError(
        new ConnectionFailed(`no reply within the call's ${deadline.length} ms`, { sent }),
        pool.address,
        String(words[0]),
      );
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
    const refusesLogin = isHandshakeRefusal(error) && isAuthenticationError(error);
    if (!refusesLogin && !isUnavailable(error) && !(error instanceof ConnectionFailed)) return false;
    this.#router.suspect(pool);
    // HELLO on an open connection shows neither that a node cannot write, nor that it refuses new logins.
    const cannotWrite = error instanceof Refused && error.code === 'MISCONF';
    if (refusesLogin || cannotWrite || (error instanceof ConnectionFailed && error.timedOut))
      this.#router.recordFailure(pool.address);
    const wasSent = error instanceof ConnectionFailed && error.sent;
    return (
      attempt < (pool.isBalanced && isUnavailable(error) ? BALANCED_ATTEMPTS : ATTEMPTS) && (repeatable || !wasSent)
    );
  }

  /**
   * Waits for a step of a call that sends no job. Rejects with `Unreachable` at the deadline.
   *
   * @template T
   * @param {Deadline | undefined} deadline
   * @param {Promise<T>} step
   */
  async #within(deadline, step) {
    try {
      return await (deadline ? deadline.race(step, () => this.#lastReplyAt) : step);
    } catch (error) {
      if (!(error instanceof DeadlinePassed)) throw error;
      this.#beginOutage();
      throw new Unreachable(
        `no node has answered within the call's ${deadline?.length} ms (${this.#router.known().map(nameOf).join(', ')})`,
      );
    }
  }

  #noteReply() {
    this.#lastReplyAt = performance.now();
    this.#endOutage();
  }

  #beginOutage() {
    this.#router.distrustCurrent();
    if (this.#outage?.isOver !== false && this.#calls.active > 0)
      this.#outage = new Outage(this.#router.known(), this.#settings, (node) => this.#router.forgetFailure(node));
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
    await abortable(outage.check(this.#router.known()), deadline.signal);
    if (outage.isOver || !(outage.hasSilentAddress || (deadline.isOfTask && !this.isPersistent))) return;
    throw new Unreachable(
      `no node could be reached (${this.#router.known().map(nameOf).join(', ')}); calls fail at once until one answers`,
    );
  }

  compareViews() {
    return this.#router.compareViews();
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
    this.#calls.active++;
    try {
      const pool = await this.#router.reach(node).catch((error) => {
        // The others may accept the login, so this node counts as one that is down.
        throw isAuthenticationError(error) ? new ConnectionFailed(error.message) : error;
      });
      signal?.throwIfAborted();
      return await pool.ask(words).finally(() => pool.failure && this.#router.suspect(pool));
    } catch (error) {
      throw error instanceof ConnectionFailed ? publicError(error, node, String(words[0])) : error;
    } finally {
      this.#leave();
    }
  }

  /** @param {Address} [first] */
  nodes(first) {
    return this.#router.nodes(first);
  }

  /** Like `nodes`, and then the seeds. */
  addresses() {
    return this.#router.known(this.nodes());
  }

  /** Like `nodes`, after asking the cluster. */
  async discover() {
    const { reply, node } = await this.exchange(() => ['HELLO'], { repeatable: true });
    this.#router.learn(node, reply);
    return this.nodes(node);
  }

  /** Closes all connections once the commands under way have ended. */
  close() {
    this.#calls.isClosed = true;
    if (this.#calls.active > 0) return;
    this.#endOutage();
    this.#router.closePools();
  }

  /** Keeps connections open again after `close`. */
  reopen() {
    this.#calls.isClosed = false;
  }

  #leave() {
    this.#calls.active--;
    if (this.#calls.isClosed) this.close();
  }
}

/**
 * @param {ConnectionFailed} error
 * @param {Address} node
 * @param {string} command
 */
function publicError(error, node, command) {
  if (!error.sent) return new Unreachable(`${nameOf(node)} could not be reached: ${error.message}`);
  const hint =
    command === 'ADDJOB'
      ? 'the job may have been added or not. With a key and a window, it is safe to send again'
      : 'it may have been done or not';
  return new ReplyLost(`the connection to ${nameOf(node)} was lost during ${command}: ${error.message}; ${hint}`);
}

module.exports = { isAuthenticationError, positive, Cluster };
