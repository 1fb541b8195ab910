// Options as applications give them.

'use strict';

const { CALL } = require('./internal.js');

/**
 * A view of `options` in which null reads as undefined, so that defaults apply. Inherited properties stay readable.
 *
 * @template {object} T
 * @param {T | null | undefined} options
 * @returns {T}
 */
function given(options) {
  if (options === null || options === undefined) return /** @type {T} */ ({});
  // The target is a copy, because a proxy must not hide the values of a frozen object.
  return new Proxy({ ...options }, { get: (_, name) => Reflect.get(options, name) ?? undefined });
}

/**
 * Adds what a task's call passes to the client.
 *
 * @template {object} T
 * @param {T} options It is changed, and so must not be an object of the application.
 * @param {{ deadline?: import('./deadline.js').Deadline, window?: number, memberIds?: string[], withState?: boolean }} call
 */
const withCall = (options, call) => Object.defineProperty(options, CALL, { value: call });

/** The options of every job, also of a task or a schedule. */
const JOB_OPTIONS =
  `timeout delay at retry ttl replicate maxDeliveries backoff maxLength asynchronous sync attributes key window replace
  rerun keep priority group barrier prepared`.split(/\s+/);
const ADD_OPTIONS = [...JOB_OPTIONS, 'after'];
const CLIENT_OPTIONS = ['tls', 'poolSize', 'maxBlocking', 'connectTimeout', 'replyTimeout', 'rounds', 'refresh'];

/** @type {Record<string, string>} Ours for the options of BullMQ and the Python package, in lower case without underscores. */
const EQUIVALENTS = {
  attempts: 'maxDeliveries',
  jobid: 'key',
  lockduration: 'retry',
  maxlen: 'maxLength',
  threads: 'concurrency',
};

/** @type {Set<string>} */
const warned = new Set();

/**
 * @param {object | null | undefined} options
 * @param {string[]} known
 */
function unknownOptions(options, known) {
  const problems = [];
  for (const name of typeof options === 'object' && options ? Object.keys(options) : []) {
    if (known.includes(name) || Reflect.get(/** @type {object} */ (options), name) == null) continue;
    const plain = name.toLowerCase().replaceAll('_', '');
    const meant = known.find((each) => each.toLowerCase() === plain || each === EQUIVALENTS[plain]);
    problems.push(`unknown option '${name}'; ${meant ? `use '${meant}'` : `the options are ${known.join(', ')}`}`);
  }
  return problems;
}

/** @type {(options: object | null | undefined, known: string[]) => void} */
function refuseUnknown(options, known) {
  const [problem] = unknownOptions(options, known);
  if (problem) throw new TypeError(problem);
}

/**
 * An error would break programs that pass objects with other properties.
 *
 * @type {(options: object | null | undefined, known: string[]) => void}
 */
function warnOfUnknown(options, known) {
  for (const problem of unknownOptions(options, known)) warnOnce('DISQUE_UNKNOWN_OPTION', `ignoring the ${problem}`);
}

/**
 * Like `given`, and warns of unknown options.
 *
 * @template {object} T
 * @param {T | null | undefined} options
 * @param {string[]} known
 */
function checked(options, known) {
  warnOfUnknown(options, known);
  return given(options);
}

/**
 * Like `checked`, for options that configure connections. Ignoring another library's option for TLS, such as `ssl` or
 * `socket.tls`, would send the password in the clear.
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
  warnOfUnknown,
  warnOnce,
};
