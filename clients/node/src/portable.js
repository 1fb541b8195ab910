// A client's settings in a form that can be sent to another thread or process.

'use strict';

const { fileURLToPath } = require('node:url');

/** @typedef {{ nodes: string[], options: import('./index.d.ts').DisqueOptions }} Connection */

/**
 * Returns undefined if the settings cannot be sent, because the TLS options contain a function or a secure context.
 *
 * @param {string | string[] | null | undefined} nodes
 * @param {import('./index.d.ts').DisqueOptions} options
 * @returns {Connection | undefined}
 */
function portableConnection(nodes, options) {
  const given = options.tls;
  const tls = typeof given === 'object' ? { ...given, ca: portablePem(given.ca), cert: portablePem(given.cert), key: portablePem(given.key) } : given;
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

module.exports = { portableConnection };
