// TLS options for one connection.

'use strict';

const { existsSync, readFileSync } = require('node:fs');
const { isIP } = require('node:net');
const { checkServerIdentity, createSecureContext } = require('node:tls');

/** @typedef {import('./index.d.ts').TlsOptions} TlsOptions */

/**
 * Reads `value` if it is a path. Node.js would take a path for PEM text without a certificate.
 *
 * @param {unknown} value
 * @returns {any}
 */
function pem(value) {
  if (Array.isArray(value)) return value.map(pem);
  const isPath = value instanceof URL || (typeof value === 'string' && !/-----|\n/.test(value));
  // The error of a failed read quotes the path.
  if (isPath && /^[A-Za-z0-9+/=]{100,}$/.test(String(value)) && !existsSync(value)) {
    throw new TypeError('a tls option looks like base64; give PEM text with its BEGIN line, or a path');
  }
  const content = isPath ? readFileSync(value) : value;
  // OpenSSL does not read lines that end with CR alone.
  const isText = typeof content === 'string' || Buffer.isBuffer(content);
  return isText
    ? content
        .toString()
        .replace(/^\uFEFF/, '')
        .replace(/\r\n?/g, '\n')
    : content;
}

/**
 * Reads the files anew, so that new connections use a renewed certificate.
 *
 * @param {TlsOptions} options
 * @returns {import('node:tls').ConnectionOptions}
 */
function load(options) {
  return { ...options, ca: pem(options.ca), cert: pem(options.cert), key: pem(options.key) };
}

/**
 * Throws if the options cannot work with any server.
 *
 * @param {TlsOptions} options
 */
function validateTls(options) {
  if (!options.cert !== !options.key) throw new TypeError('tls.cert and tls.key must be given together');
  const loaded = load(options);
  if ([loaded.ca ?? []].flat().some((text) => !/-----BEGIN [A-Z0-9 ]*CERTIFICATE/.test(String(text)))) {
    throw new TypeError(
      'tls.ca contains no PEM certificate (ASCII or UTF-8 text that begins with -----BEGIN CERTIFICATE)',
    );
  }
  try {
    createSecureContext(loaded);
  } catch (cause) {
    throw new TypeError(`the tls options are unusable; are cert and key a matching pair in PEM format? (${cause})`, {
      cause,
    });
  }
}

/**
 * Nodes announce IP addresses by default, and many certificates carry only DNS names. A node that is dialed by IP
 * address may therefore present a certificate for the host name of a seed.
 *
 * @param {string} host
 * @param {TlsOptions} options
 * @param {string[]} seedHosts
 * @returns {import('node:tls').ConnectionOptions}
 */
function tlsOptions(host, options, seedHosts) {
  const check = options.checkServerIdentity ?? checkServerIdentity;
  const { options: loaded, aliases } = portableTlsOptions(host, options, seedHosts);
  return {
    ...loaded,
    checkServerIdentity(name, certificate) {
      const error = check(name, certificate);
      return error && aliases.some((seed) => !check(seed, certificate)) ? undefined : error;
    },
  };
}

/**
 * The part of `tlsOptions` that is data. `aliases` are the other names that the node's certificate may have.
 *
 * @param {string} host
 * @param {TlsOptions} options
 * @param {string[]} seedHosts
 */
function portableTlsOptions(host, options, seedHosts) {
  return {
    options: { ...load(options), servername: options.servername ?? (isIP(host) ? undefined : host) },
    aliases: isIP(host) && !options.servername ? seedHosts.filter((seed) => !isIP(seed)) : [],
  };
}

module.exports = { validateTls, tlsOptions, portableTlsOptions };
