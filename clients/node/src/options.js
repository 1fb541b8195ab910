// Options as applications give them.

'use strict';

const { CALL } = require('./internal.js');
const { refuseWrongType } = require('./option-types.js');

/**
 * A view of `options` in which null reads as undefined, so that defaults apply. Inherited properties stay readable.
 *
 * @template {object} T
 * @param {T | null | undefined} options
 * @returns {T}
 */
function given(options) {
  if (options === null || options === undefined) return /** @type {T} */ ({});
  if (Object.getPrototypeOf(options) === Object.prototype) {
    const copy = { ...options };
    for (const name in copy) copy[name] ??= /** @type {never} */ (undefined);
    return copy;
  }
  // The target is a copy, because a proxy must not hide the values of a frozen object.
  return new Proxy({ ...options }, { get: (_, name) => Reflect.get(options, name) ?? undefined });
}

/**
 * Adds what a task's call passes to the client.
 *
 * @template {object} T
 * @param {T} options It is changed, and so must not be an object of the application.
 * @param {{ deadline?: import('./deadline.js').Deadline, window?: number, after?: import('./after.js').After, withState?: boolean, isSentOnce?: boolean, hasTurn?: boolean }} call
 */
function withCall(options, call) {
  /** @type {Record<symbol, unknown>} */ (options)[CALL] = call;
  return options;
}

/** The options of every job, also of a task or a schedule. */
const JOB_OPTIONS =
  `timeout delay at retry ttl replicate maxDeliveries backoff maxLength asynchronous sync attributes key window replace
  maxWait rerun keep priority cost group barrier prepared`.split(/\s+/);
const ADD_OPTIONS = [...JOB_OPTIONS, 'after'];
const CLIENT_OPTIONS = ['tls', 'poolSize', 'maxBlocking', 'connectTimeout', 'replyTimeout', 'rounds', 'refresh'];

/** @type {Record<string, string[]>} Ours for the options of BullMQ and the Python package, in lower case without underscores. */
const EQUIVALENTS = {
  attempts: ['maxAttempts', 'maxDeliveries'],
  jobid: ['key'],
  lockduration: ['lease', 'retry'],
  maxlen: ['maxLength'],
  threads: ['concurrency'],
};

/** @type {Set<string>} */
const warned = new Set();

/**
 * Throws for an option that is not among `known`, and for a value of the wrong type.
 *
 * @param {any} options
 * @param {string[]} known
 * @param {Record<string, import('./option-types.js').OptionType>} [types] For options whose type differs in this call.
 */
function refuseUnknown(options, known, types) {
  if (options === null || options === undefined) return;
  if (typeof options !== 'object' || Array.isArray(options))
    throw new TypeError(`the options must be an object with any of ${known.join(', ')}`);
  for (const name of Object.keys(options)) {
    if (options[name] == null) continue;
    if (!known.includes(name)) throw new TypeError(`unknown option '${name}'; ${advise(name, known)}`);
    refuseWrongType(name, options[name], types?.[name]);
  }
}

/** @type {(name: string, known: string[]) => string} */
function advise(name, known) {
  const plain = name.toLowerCase().replaceAll('_', '');
  const meant = [...(EQUIVALENTS[plain] ?? []), ...known.filter((each) => each.toLowerCase() === plain)];
  const found = meant.find((each) => known.includes(each));
  return found ? `use '${found}'` : `the options are ${known.join(', ')}`;
}

/**
 * Like `given`, after `refuseUnknown`.
 *
 * @template {object} T
 * @param {T | null | undefined} options
 * @param {string[]} known
 */
function checked(options, known) {
  refuseUnknown(options, known);
  return given(options);
}

/**
 * Like `checked`, for options that configure connections. It knows other libraries' options for TLS, such as `ssl` or
 * `socket.tls`, and names ours.
 *
 * @template {object} T
 * @param {T | null | undefined} options
 * @param {string[]} known
 */
function checkedForConnection(options, known) {
  for (const [name, value] of Object.entries(options ?? {})) {
    const asksForTls = /^(socket|connection)$/.test(name) ? value?.tls : value && /ssl|tls|^(ca|cert|pfx)$/i.test(name);
    if (asksForTls && !known.includes(name)) {
      throw new TypeError(`unknown option '${name}'; for TLS, use a disques:// address or the option 'tls'`);
    }
  }
  return checked(options, known);
}

/** @type {(code: string, text: string, key?: string) => void} */
function warnOnce(code, text, key = text) {
  if (warned.size < warned.add(key).size) process.emitWarning(`disque-client: ${text}`, { code });
}

module.exports = {
  JOB_OPTIONS,
  ADD_OPTIONS,
  CLIENT_OPTIONS,
  given,
  withCall,
  checked,
  checkedForConnection,
  refuseUnknown,
  warnOnce,
};
