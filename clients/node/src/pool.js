// The connections to one node.
//
// A server answers the commands of a connection in order, so commands are separated into lanes by how long they can take:
//
//   control    one connection for commands that never wait: acknowledgements, renewals, heartbeats
//   pipeline   up to `poolSize` shared connections for commands that wait for other nodes, such as ADDJOB
//   poll       the same for fetches that wait only briefly or not at all
//   lookup     the same for SHOW … GLOBAL, which may ask other nodes; a burst of these must not delay adds
//   blocking   one waiting GETJOB or WAITJOB per connection; the caller bounds their number
//   raw        the same for commands that the application spells out

'use strict';

const { Connection, ConnectionFailed } = require('./connection.js');
const { Refused } = require('./errors.js');
const { isConnectionLimit } = require('./replies.js');
const { abortable } = require('./timing.js');
const { SILENCE } = require('./views.js');

/** @typedef {'control' | 'pipeline' | 'poll' | 'lookup' | 'blocking' | 'raw'} Lane */

const TICK = 100;
/** A batch of polls is cheaper in one write than spread over connections. */
const POLL_DEPTH = 16;
/** While a command has waited this long, the node must answer heartbeats. */
const HEARTBEAT = SILENCE / 2;
/** Additional connections of a lane are closed after this time without use. */
const IDLE = 30_000;
/** After the node has refused a connection for its limit, the shared lanes open none for this long. */
const SHARE_FOR = 5000;

/** @param {Lane} lane */
const isShared = (lane) => lane === 'pipeline' || lane === 'poll' || lane === 'lookup';

/** Whether a node has refused a command because it is leaving, is loading, or cannot write to its disk. @param {unknown} error */
const isUnavailable = (error) => error instanceof Refused && ['LEAVING', 'LOADING', 'MISCONF'].includes(error.code);

/** @param {Connection} connection */
const hasFailed = (connection) => connection.failure !== undefined;

class Pool {
  /** Milliseconds since the last command ended. */
  idle = 0;
  /** Whether the address is known to lead to several nodes. */
  isBalanced = false;

  #address;
  #settings;
  #control;
  /** @type {Map<Lane, Connection[]>} */
  #lanes = new Map();
  /** @type {Set<Connection>} They get no commands, and are closed once they have no load. */
  #unused = new Set();
  /** @type {Set<{ connection: Connection, mayLeave: () => boolean, reject: (error: Error) => void }>} The commands that may go to another node. */
  #impatient = new Set();
  /** How many commands wait for their replies. */
  #waiting = 0;
  #sharesUntil = -Infinity;
  /** @type {NodeJS.Timeout | undefined} */
  #timer;
  /** The usual time between two ticks, the present one, and when that has begun. */
  #shortPeriod;
  #period = 0;
  #tickedAt = 0;
  #onTick;

  /**
   * @param {import('./connection.js').Address} address
   * @param {import('./connection.js').Settings} settings
   * @param {(pool: Pool) => void} onTick
   */
  constructor(address, settings, onTick) {
    this.#address = address;
    this.#settings = settings;
    this.#onTick = onTick;
    this.#control = new Connection(address, settings);
    this.#shortPeriod = Math.max(1, Math.min(TICK, settings.replyTimeout / 2, settings.connectTimeout / 2));
    this.#tickEvery(this.#shortPeriod);
  }

  get address() {
    return this.#address;
  }

  /** The node's first reply to HELLO. */
  get greeting() {
    return this.#control.greeting;
  }

  /** Why the pool takes no more commands. */
  get failure() {
    return this.#control.failure;
  }

  /**
   * @param {import('./connection.js').Word[]} words
   * @param {{ lane?: Lane, patience?: number, signal?: AbortSignal, mayLeave?: () => boolean }} [options]
   *   `patience`: how long the command itself may wait. `mayLeave`: whether it is to fail early if the node is silent.
   * @returns {Promise<any>}
   */
  async ask(words, { lane = 'control', patience = 0, signal, mayLeave } = {}) {
    if (this.failure) throw this.failure;
    this.idle = 0;
    const wasQuiet = this.#endQuiet();
    const connection = this.#pick(lane);
    let reply = connection.ask(words, this.#settings.replyTimeout + patience);
    if (wasQuiet && lane === 'blocking') this.#tickEvery(this.#nextPeriod());
    const waiter = mayLeave && { connection, mayLeave, reject: /** @type {(error: Error) => void} */ (() => {}) };
    if (waiter) {
      reply = new Promise((resolve, reject) => reply.then(resolve, (waiter.reject = reject)));
      this.#impatient.add(waiter);
    }
    this.#waiting++;
    try {
      // Only closing the connection ends a blocking command, and a shared connection must stay open.
      return await (lane === 'blocking' ? abortable(reply, signal) : reply);
    } catch (error) {
      if (isConnectionLimit(error) && isShared(lane) && connection !== this.#control) {
        this.#sharesUntil = performance.now() + SHARE_FOR;
        return this.ask(words, { lane, patience, signal, mayLeave });
      }
      if (lane === 'blocking' && signal?.aborted) connection.close();
      else if (isUnavailable(error)) this.#avoid(connection.nodeId);
      // The node may be gone, and a fresh handshake finds out.
      else if (error instanceof ConnectionFailed && !error.timedOut && this.#all().every(({ load }) => load === 0))
        this.close();
      throw error;
    } finally {
      this.#waiting--;
      if (waiter) this.#impatient.delete(waiter);
    }
  }

  /** Replaces the control connection if a new one leads to another node. Resolves to that node's reply to HELLO. */
  async reconnect() {
    this.#endQuiet();
    const connection = new Connection(this.#address, this.#settings);
    this.#unused.add(connection);
    const reply = await connection.greeting;
    const old = this.#control;
    if (old.failure || connection.nodeId === old.nodeId) return undefined;
    this.#unused.add(old).delete(connection);
    this.#control = connection;
    this.#avoid(old.nodeId);
    return reply;
  }

  /** Takes the connections to a node out of the lanes. A load balancer may give new ones to another. @param {string} [nodeId] */
  #avoid(nodeId) {
    this.isBalanced ||= nodeId !== this.#control.nodeId;
    for (const [lane, connections] of this.#lanes) {
      for (const connection of connections) if (connection.nodeId === nodeId) this.#unused.add(connection);
      this.#lanes.set(
        lane,
        connections.filter((connection) => !this.#unused.has(connection)),
      );
    }
  }

  #all() {
    return [this.#control, ...[...this.#lanes.values()].flat(), ...this.#unused];
  }

  /** @param {Lane} lane */
  #pick(lane) {
    if (lane === 'control') return this.#control;
    let open = this.#lanes.get(lane);
    if (!open || open.some(hasFailed)) this.#lanes.set(lane, (open = open?.filter((each) => !hasFailed(each)) ?? []));
    const best = open.length > 0 ? open.reduce((a, b) => (b.load < a.load ? b : a)) : undefined;
    if (isShared(lane) && performance.now() < this.#sharesUntil) return best ?? this.#control;
    if (
      best &&
      (best.load < (lane === 'poll' ? POLL_DEPTH : 1) || (isShared(lane) && open.length >= this.#settings.poolSize))
    )
      return best;
    const connection = new Connection(this.#address, this.#settings);
    open.push(connection);
    return connection;
  }

  /** @param {number} period */
  #tickEvery(period) {
    this.#tickedAt = performance.now();
    if (period === this.#period) return;
    clearInterval(this.#timer);
    this.#period = period;
    this.#timer = setInterval(() => this.#tick(period), period).unref();
  }

  /** A quiet pool skips the ticks before its next heartbeat or timeout. */
  #nextPeriod() {
    const all = this.#all();
    // A reply in the middle of a period would restart the clock of the command behind it.
    if (this.failure || all.some(({ load }) => load > 1)) return this.#shortPeriod;
    // A blocked event loop must not make a command leave its node.
    if (this.#control.load > 0 && this.#impatient.size > 0) return this.#shortPeriod;
    const longest = Math.max(0, ...all.filter(({ load }) => load > 0).map(({ silence }) => silence));
    const untilHeartbeat = HEARTBEAT - Math.min(longest, this.#control.silence);
    return Math.max(this.#shortPeriod, Math.min(untilHeartbeat, ...all.map(({ timeLeft }) => timeLeft)));
  }

  /** Brings the clocks up to date before a command starts one. Returns whether ticks were being skipped. */
  #endQuiet() {
    if (this.#period === this.#shortPeriod || this.failure) return false;
    const passed = Math.min(Math.floor(performance.now() - this.#tickedAt), this.#period);
    for (const connection of this.#all()) connection.silence += passed;
    this.#tickEvery(this.#shortPeriod);
    return true;
  }

  /** @param {number} ms */
  #tick(ms) {
    const [control, ...others] = this.#all();
    for (const connection of [control, ...others]) connection.tick(ms);
    for (const lane of this.#lanes.values()) {
      for (const connection of lane.slice(1))
        if (connection.load === 0 && connection.silence >= IDLE) connection.close();
    }
    for (const connection of this.#unused)
      if (connection.load === 0 && this.#unused.delete(connection)) connection.close();
    const busy = others.filter((connection) => connection.load > 0);
    this.idle = busy.length > 0 || control.load > 0 ? 0 : this.idle + ms;
    if (control.failure) {
      // After a timeout the node is frozen or cut off. Otherwise the other connections may still get their replies.
      if (control.failure.timedOut || busy.length === 0) this.close(control.failure);
    } else if (control.load === 0 && control.silence >= HEARTBEAT && busy.some(({ silence }) => silence >= HEARTBEAT)) {
      control.ask(['HELLO'], this.#settings.replyTimeout).catch(() => {});
    }
    if (control.load > 0 && control.silence >= HEARTBEAT) this.#leaveSilentNode();
    this.#onTick(this);
    if (this.#timer) this.#tickEvery(this.#nextPeriod());
  }

  /** Fails the commands that another node can answer. A node that only waits for replicas still answers heartbeats, and is not left. */
  #leaveSilentNode() {
    const leaving = [...this.#impatient].filter(
      ({ connection, mayLeave }) => connection.silence >= SILENCE && mayLeave(),
    );
    if (leaving.length === 0) return;
    const failure = new ConnectionFailed(`no reply in ${SILENCE} ms`, { timedOut: true, sent: true });
    // Closing would fail the commands that cannot be sent again, although the node may still answer them.
    if (this.#impatient.size === this.#waiting) this.close(failure);
    else for (const { reject } of leaving) reject(failure);
  }

  close({ message, timedOut } = new ConnectionFailed('the client closed the connection')) {
    this.#timer = void clearInterval(this.#timer);
    for (const connection of this.#all()) connection.close(message, timedOut);
  }
}

module.exports = { isUnavailable, Pool };
