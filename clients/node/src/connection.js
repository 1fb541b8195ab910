// One pipelined connection, with a deadline for the handshake and for each reply. It keeps the process alive only while
// a reply is due.

'use strict';

const { Refused } = require('./errors.js');
const { lookup } = require('./lookup.js');
const { checkVersion } = require('./server-version.js');
const { tlsOptions } = require('./tls.js');
const { Wire } = require('./wire.js');

/**
 * @typedef {{ host: string, port: number, username?: string, password?: string, tls: boolean, id?: string, via?: Address }} Address
 *   `via` is the seed through which the node is reached, if not at its own host and port.
 * @typedef {string | number | Uint8Array} Word
 * @typedef {{ timeout: number, resolve: (reply: any) => void, reject: (error: Error) => void, next?: Request }} Request
 * @typedef {object} Settings
 * @property {number} connectTimeout
 * @property {number} replyTimeout
 * @property {number} poolSize
 * @property {import('./tls.js').TlsOptions} tls
 * @property {string[]} seedHosts
 * @property {string} [name] For CLIENT SETNAME.
 */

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
  if (typeof word === 'string') return word;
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

  /** How many commands wait for the handshake or for their reply. */
  load = 0;

  #wire;
  #isReady = false;
  /** @type {Request | undefined} The commands without a reply form a list, in the order of the replies. */
  #oldest;
  /** @type {Request | undefined} */
  #newest;

  /**
   * @param {Address} address
   * @param {Settings} settings
   */
  constructor(address, settings) {
    const target = address.via ?? address;
    const { host, port, tls } = target;
    // `tick` enforces the timeout. A timer would also count the time for which the event loop is blocked.
    const opened = this.#expect(settings.connectTimeout);
    this.#wire = new Wire(
      { host, port, lookup },
      tls ? tlsOptions(host, settings.tls, settings.seedHosts) : undefined,
      {
        onOpen: () => this.#shift()?.resolve(undefined),
        onReply: (reply) => this.#answered()?.resolve(reply),
        onErrorReply: ({ message }) => this.#answered(message)?.reject(new Refused(message)),
        onFailure: (error) => this.close(describe(error)),
      },
    );
    this.greeting = this.#handshake(opened, target, settings);
    this.greeting.catch(() => {});
  }

  /** For how much longer the oldest command may stay unanswered. */
  get timeLeft() {
    return (this.#oldest?.timeout ?? Infinity) - this.silence;
  }

  /**
   * @param {Promise<void>} opened
   * @param {Address} address
   * @param {Settings} settings
   */
  async #handshake(opened, { host, port, username, password }, { connectTimeout, name }) {
    try {
      await opened;
      if (username || password)
        await this.#send(['AUTH', ...(username ? [username] : []), password ?? ''], connectTimeout);
      // A refusal of the name does no harm.
      if (name) this.#send(['CLIENT', 'SETNAME', name], connectTimeout).catch(() => {});
      checkVersion(this.#send(['HELLO', '2'], connectTimeout), `${host}:${port}`);
      const reply = await this.#send(['HELLO'], connectTimeout);
      this.#isReady = true;
      this.silence = 0;
      if (Array.isArray(reply)) this.nodeId = String(reply[1]);
      return reply;
    } catch (error) {
      this.close(describe(error));
      if (!(error instanceof Refused)) throw this.failure;
      handshakeRefusals.add(error);
      throw error;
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
    this.load++;
    try {
      await this.greeting;
    } finally {
      this.load--;
    }
    return this.#send(words, timeout);
  }

  /**
   * @param {(string | Buffer)[]} words
   * @param {number} timeout
   */
  #send(words, timeout) {
    if (this.failure) return Promise.reject(this.failure);
    if (!this.#oldest) this.#wire.holdProcess(true);
    this.#wire.send(words);
    return this.#expect(timeout);
  }

  /** @type {(timeout: number) => Promise<any>} */
  #expect(timeout) {
    return new Promise((resolve, reject) => {
      /** @type {Request} */
      const request = { timeout, resolve, reject, next: undefined };
      if (this.#newest) this.#newest.next = request;
      else this.#oldest = request;
      this.#newest = request;
      this.load++;
    });
  }

  /** Returns the command to which a reply belongs. A node that refuses a connection says so unasked. */
  #answered(unasked = 'a reply without a command') {
    if (!this.#oldest) this.close(unasked);
    // The whole handshake has one timeout.
    if (this.#isReady) this.silence = 0;
    return this.#shift();
  }

  #shift() {
    const request = this.#oldest;
    if (!request) return undefined;
    this.#oldest = request.next;
    // A request that has reached the old generation would keep all later replies in memory until a full garbage collection.
    request.next = undefined;
    if (!this.#oldest) {
      this.#newest = undefined;
      this.#wire.holdProcess(false);
    }
    this.load--;
    return request;
  }

  /**
   * Advances the connection's clock. Counting ticks keeps a blocked event loop from looking like a silent server.
   *
   * @param {number} ms
   */
  tick(ms) {
    const oldest = this.#oldest;
    if (oldest && this.silence >= oldest.timeout) this.close(`no reply in ${oldest.timeout} ms`, true);
    this.silence += ms;
  }

  close(reason = 'the connection was closed', timedOut = false) {
    if (this.failure) return;
    this.failure = new ConnectionFailed(reason, { timedOut });
    const lost = new ConnectionFailed(reason, { timedOut, sent: true });
    while (this.#oldest) this.#shift()?.reject(lost);
    if (timedOut && this.#isReady) this.#wire.reset();
    else this.#wire.close();
  }
}

module.exports = { ConnectionFailed, Connection, isHandshakeRefusal };
