// A client's settings in a form that can be sent to another thread or process.

'use strict';

const { fileURLToPath } = require('node:url');

const { CLUSTER } = require('./internal.js');

/**
 * @typedef {{ nodes: string[], options: import('./index.d.ts').DisqueOptions }} Connection
 * @typedef {{ host: string, port: number }} KnownNode
 */

/**
 * Returns undefined if the settings cannot be sent, because the TLS options contain a function or a secure context.
 *
 * @param {string | string[] | null | undefined} nodes
 * @param {import('./index.d.ts').DisqueOptions} options
 * @returns {Connection | undefined}
 */
function portableConnection(nodes, options) {
  const given = options.tls;
  const tls =
    typeof given === 'object'
      ? { ...given, ca: portablePem(given.ca), cert: portablePem(given.cert), key: portablePem(given.key) }
      : given;
  try {
    return structuredClone({ nodes: [nodes ?? 'localhost:7711'].flat().map(String), options: { ...options, tls } });
  } catch {
    return undefined;
  }
}

/**
 * @param {unknown} value
 * @returns {any}
 */
function portablePem(value) {
  if (Array.isArray(value)) return value.map(portablePem);
  if (value instanceof URL) return fileURLToPath(value);
  return Buffer.isBuffer(value) ? value.toString() : value;
}

/**
 * The nodes that a client has discovered, without credentials. A new client needs them if the named nodes are down.
 *
 * @param {import('./cluster.js').Cluster} cluster
 * @returns {KnownNode[]}
 */
const knownNodes = (cluster) => cluster.members.map(({ host, port }) => ({ host, port }));

/**
 * Makes a client. Its code is loaded only now, since most supervisors and threads never need it.
 *
 * @param {Connection} connection
 * @param {KnownNode[]} known
 */
function connect({ nodes, options }, known) {
  const { Disque } = require('./client.js');
  const disque = new Disque(nodes, options);
  disque[CLUSTER].addSeeds(known);
  return disque;
}

module.exports = { portableConnection, knownNodes, connect };
