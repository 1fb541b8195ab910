// A socket that writes commands and reads replies, with the RESP codec of node-redis.
//
// That library's client takes more CPU time per command than the rest of an enqueue, and most of the time to load this package.
// The codec is not part of its public interface, so package.json names one exact version.

'use strict';

const net = require('node:net');

const { Decoder, RESP_TYPES } = require('@redis/client/dist/lib/RESP/decoder.js');
const { default: encodeCommand } = require('@redis/client/dist/lib/RESP/encoder.js');

/**
 * @typedef {object} Listener
 * @property {() => void} onOpen With TLS, the certificate has been verified.
 * @property {(reply: any) => void} onReply
 * @property {(error: Error) => void} onErrorReply
 * @property {(error: Error) => void} onFailure
 */

const TYPE_MAPPING = { [RESP_TYPES.BLOB_STRING]: Buffer };
/** The idle time after which the kernel probes a connection. */
const KEEP_ALIVE = 30_000;
/** Text is not joined beyond this length. */
const JOINED_LENGTH = 16 * 1024;
/** All sockets read into this. A stream would allocate as much for each read. */
const READ_BUFFER = Buffer.allocUnsafeSlow(64 * 1024);

class Wire {
  #socket;
  #isEncrypted;
  /** @type {(string | Buffer)[]} */
  #unwritten = [];

  /**
   * @param {net.TcpNetConnectOpts} target
   * @param {import('node:tls').ConnectionOptions | undefined} encryption
   * @param {Listener} listener
   */
  constructor(target, encryption, { onOpen, onReply, onErrorReply, onFailure }) {
    const decoder = new Decoder({ onReply, onErrorReply, onPush: () => {}, getTypeMapping: () => TYPE_MAPPING });
    const read = (/** @type {number} */ length) => {
      try {
        // Replies refer to the bytes that the decoder gets, so it needs a copy.
        const bytes = Buffer.allocUnsafe(length);
        READ_BUFFER.copy(bytes, 0, 0, length);
        decoder.write(bytes);
      } catch (error) {
        onFailure(/** @type {Error} */ (error));
      }
      return true;
    };
    const options = { ...encryption, ...target, onread: { buffer: READ_BUFFER, callback: read } };
    this.#isEncrypted = encryption !== undefined;
    this.#socket = (encryption ? require('node:tls').connect(options) : net.connect(options))
      .setNoDelay()
      .setKeepAlive(true, KEEP_ALIVE)
      .once(encryption ? 'secureConnect' : 'connect', onOpen)
      .on('error', onFailure)
      .on('end', () => onFailure(new Error('the node has closed the connection')));
  }

  /** The commands of one turn of the event loop share a write. @param {(string | Buffer)[]} words */
  send(words) {
    // With an earlier write, an acknowledgement would overtake the unhandled rejection that ends the process.
    if (this.#unwritten.length === 0) setImmediate(this.#flush);
    const parts = this.#unwritten;
    for (const part of encodeCommand(words)) {
      // One string is cheaper to write than several.
      const last = parts.at(-1);
      if (typeof part === 'string' && typeof last === 'string' && last.length < JOINED_LENGTH)
        parts[parts.length - 1] = last + part;
      else parts.push(part);
    }
  }

  #flush = () => {
    const [socket, parts] = [this.#socket, this.#unwritten];
    this.#unwritten = [];
    if (socket.destroyed) return;
    if (parts.length === 1) return void socket.write(parts[0]);
    socket.cork();
    for (const part of parts) socket.write(part);
    socket.uncork();
  };

  /** @param {boolean} isNeeded Whether the socket is to keep the process alive, as it does at first. */
  holdProcess(isNeeded) {
    if (isNeeded) this.#socket.ref();
    else this.#socket.unref();
  }

  close() {
    this.#socket.destroy();
  }

  /** After a normal close, the kernel would go on sending a request, and could deliver it minutes later. */
  reset() {
    if (this.#isEncrypted || this.#socket.destroyed) this.close();
    else this.#socket.resetAndDestroy();
  }
}

module.exports = { Wire };
