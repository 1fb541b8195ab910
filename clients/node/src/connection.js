// One pipelined connection, with a deadline for the handshake and for each reply.

'use strict';

const { subscribe, unsubscribe } = require('node:diagnostics_channel');

const { ErrorReply, RESP_TYPES, createClient } = require('@redis/client');

const { Refused } = require('./errors.js');
const { lookup } = require('./lookup.js');
const { checkVersion } = require('./server-version.js');
const { tlsOptions } = require('./tls.js');

/**
 * @typedef {{ host: string, port: number, username?: string, password?: string, tls: boolean, id?: string, via?: Address }} Address
 *   `via` is the seed through which the node is reached, if not at its own host and port.
 * @typedef {string | number | Uint8Array} Word
 * @typedef {object} Settings
 * @property {number} connectTimeout
 * @property {number} replyTimeout
 * @property {number} poolSize
 * @property {import('./tls.js').TlsOptions} tls
 * @property {string[]} seedHosts
 * @property {Map<string, boolean>} needsTtlAt For each node that has answered, whether it lets a job without a TTL expire, as 0.12.0 does.
 * @property {string} [name] For CLIENT SETNAME.
 */

// Version 6 of the library has a default timeout of its own, which would fail commands deep in a pipeline.
const COMMAND_OPTIONS = { typeMapping: { [RESP_TYPES.BLOB_STRING]: Buffer }, timeout: undefined };

/** @type {ReturnType<typeof createClient> | undefined} `createClient` builds a large class for each address; `duplicate` does not. */
let template;

/** The connection could not be opened, was closed, or timed out. */
class ConnectionFailed extends Error {
  /**
   * @param {string} message
   * @param {{ timedOut?: boolean, sent?: boolean }} [details] `sent`: the command may have reached the server.
   */
  constructor(message, { timedOut = false, sent = false } = {}) {
    super(message);
    this.timedOut = timedOut;
    this.sent = sent;
  }
}

/** @type {WeakSet<object>} The refusals that have answered a handshake, and not the command that waited for it. */
const handshakeRefusals = new WeakSet();

/** @param {unknown} error */
const isHandshakeRefusal = (error) => error instanceof Refused && handshakeRefusals.has(error);

/** @param {any} error */
const describe = (error) => error?.message || error?.code || String(error);

/** @param {Word} word */
function encode(word) {
  if (word === null || word === undefined)
    throw new TypeError(`an argument is ${word}, where text, bytes or a number is required`);
  if (!ArrayBuffer.isView(word)) return String(word);
  return Buffer.isBuffer(word) ? word : Buffer.from(word.buffer, word.byteOffset, word.byteLength);
}

class Connection {
  /** Milliseconds since the last reply, or since the first command after an idle period. */
  silence = 0;
  /** @type {ConnectionFailed | undefined} Why the connection is closed. */
  failure;
  /** @type {Promise<any>} The reply to the HELLO of the handshake. */
  greeting;
  /** @type {string | undefined} The node that answered it. Connections to a load balancer can lead to different ones. */
  nodeId;

  #client;
  /** @type {import('node:net').Socket | undefined} Only for a connection without TLS. */
  #socket;
  #isReady = false;
  #connecting = new AbortController();
  /** @type {Set<{ timeout: number, reject?: (error: Error) => void }>} In the order of the replies. */
  #pending = new Set();
  /** How many commands wait for the handshake. */
  #early = 0;

  /**
   * @param {Address} address
   * @param {Settings} settings
   */
  constructor(address, settings) {
    const { host, port, username, password, tls } = address.via ?? address;
    const { connectTimeout } = settings;
    const encryption = tls ? { ...tlsOptions(host, settings.tls, settings.seedHosts), tls } : {};
    // The library must not reconnect or queue commands, or it could send one twice.
    const socket = {
      lookup,
      ...encryption,
      host,
      port,
      // `tick` enforces it. The timer of the library would also count the time for which the event loop is blocked.
      connectTimeout: 0,
      reconnectStrategy: false,
      signal: this.#connecting.signal,
    };
    template ??= createClient(/** @type {any} */ ({ RESP: 2, disableOfflineQueue: true, disableClientInfo: true }));
    // The library merges each command's options into the client's, which is several times faster if they have the same names.
    const options = { username, password, socket, commandOptions: COMMAND_OPTIONS };
    this.#client = template.duplicate(/** @type {any} */ (options));
    // During the handshake the same error also rejects connect().
    this.#client.on('error', (error) => this.#isReady && this.close(describe(error)));
    this.greeting = this.#handshake(`${host}:${port}`, connectTimeout, settings);
    this.greeting.catch(() => {});
  }

  /** How many commands wait for the handshake or for their reply. */
  get load() {
    return this.#early + this.#pending.size;
  }

  /** For how much longer the oldest command may stay unanswered. */
  get timeLeft() {
    const [oldest] = this.#pending;
    return (oldest?.timeout ?? Infinity) - this.silence;
  }

  /**
   * @param {string} node
   * @param {number} timeout
   * @param {Settings} settings
   */
  async #handshake(node, timeout, { name, needsTtlAt }) {
    try {
      const hello = this.#connect().then(() => {
        // A refusal of the name does no harm.
        if (name) this.#client.sendCommand(['CLIENT', 'SETNAME', name], COMMAND_OPTIONS).catch(() => {});
        checkVersion(this.#client.sendCommand(['HELLO', '2'], COMMAND_OPTIONS), node, needsTtlAt);
        return this.#client.sendCommand(['HELLO'], COMMAND_OPTIONS);
      });
      const reply = await this.#track(hello, timeout);
      this.#isReady = true;
      if (Array.isArray(reply)) this.nodeId = String(reply[1]);
      return reply;
    } catch (error) {
      this.close(describe(error));
      if (!(error instanceof Refused)) throw this.failure;
      handshakeRefusals.add(error);
      throw error;
    }
  }

  /** The library does not show its socket, but Node.js announces each new one. */
  #connect() {
    const remember = (/** @type {any} */ { socket }) => void (this.#socket = socket.encrypted ? undefined : socket);
    subscribe('net.client.socket', remember);
    try {
      return this.#client.connect();
    } finally {
      unsubscribe('net.client.socket', remember);
    }
  }

  /**
   * Rejects with `Refused` or `ConnectionFailed`.
   *
   * @param {Word[]} words
   * @param {number} timeout Counts from the reply to the previous command.
   * @returns {Promise<any>}
   */
  ask(words, timeout) {
    // Unlike `map`, this gives one kind of array before and after V8 optimizes it, so the library's code stays optimized.
    const encoded = [];
    for (const word of words) encoded.push(encode(word));
    if (this.load === 0) this.silence = 0;
    return this.#isReady ? this.#send(encoded, timeout) : this.#sendAfterHandshake(encoded, timeout);
  }

  /**
   * @param {(string | Buffer)[]} words
   * @param {number} timeout
   */
  async #sendAfterHandshake(words, timeout) {
    this.#early++;
    try {
      await this.greeting;
    } finally {
      this.#early--;
    }
    return this.#send(words, timeout);
  }

  /**
   * @param {(string | Buffer)[]} words
   * @param {number} timeout
   */
  #send(words, timeout) {
    if (this.failure) return Promise.reject(this.failure);
    return this.#track(this.#client.sendCommand(words, COMMAND_OPTIONS), timeout);
  }

  /**
   * @param {Promise<unknown>} reply
   * @param {number} timeout
   */
  #track(reply, timeout) {
    return new Promise((resolve, reject) => {
      /** @type {{ timeout: number, reject?: (error: Error) => void }} */
      const request = { timeout, reject };
      const answered = () => {
        this.#pending.delete(request);
        // This would keep the reply in memory, as slots.js explains.
        request.reject = undefined;
        this.silence = 0;
      };
      this.#pending.add(request);
      reply.then(
        (value) => {
          answered();
          resolve(value);
        },
        (error) => {
          if (!(error instanceof ErrorReply)) return this.close(describe(error));
          answered();
          reject(new Refused(error.message));
        },
      );
    });
  }

  /**
   * Advances the connection's clock. Counting ticks keeps a blocked event loop from looking like a silent server.
   *
   * @param {number} ms
   */
  tick(ms) {
    const [oldest] = this.#pending;
    if (oldest && this.silence >= oldest.timeout) this.close(`no reply in ${oldest.timeout} ms`, true);
    this.silence += ms;
  }

  close(reason = 'the connection was closed', timedOut = false) {
    if (this.failure) return;
    this.failure = new ConnectionFailed(reason, { timedOut });
    const lost = new ConnectionFailed(reason, { timedOut, sent: true });
    for (const { reject } of this.#pending) reject?.(lost);
    this.#pending.clear();
    // After a normal close, the kernel would go on sending the request, and could deliver it minutes later.
    if (timedOut && this.#isReady && this.#socket?.destroyed === false) this.#socket.resetAndDestroy();
    if (this.#client.isOpen) this.#client.destroy();
    // destroy() does not reach a socket that is still connecting.
    if (!this.#isReady) this.#connecting.abort();
  }
}

module.exports = { ConnectionFailed, Connection, isHandshakeRefusal };
