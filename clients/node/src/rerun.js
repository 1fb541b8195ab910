// The option `rerun`: adds a job with a key so that a run follows, even if the key's job is running.

'use strict';

const { jobOptions, textOrBytes } = require('./words.js');

/** @typedef {Record<string, any>} Options */

/** The server's limit of 1 KiB, less the prefix of the key that it gives to a second run. */
const MAX_KEY_BYTES = 1009;

/**
 * Throws for what the server would refuse, which an outbox or a capture would learn late or never.
 *
 * @param {Options} options
 * @param {boolean} [isCallback]
 */
function checkRerun({ key, window, prepared, after, barrier, asynchronous, retry }, isCallback) {
  if (key == null) throw new TypeError('rerun needs a key');
  if (Buffer.byteLength(textOrBytes(key) ?? String(key)) > MAX_KEY_BYTES)
    throw new TypeError(`with rerun, a key may have at most ${MAX_KEY_BYTES} bytes`);
  const conflicts = {
    window: window != null,
    prepared: prepared != null,
    after: isCallback || after?.length > 0,
    barrier,
    asynchronous,
    'a lease of 0': retry != null && Number(retry) === 0,
  };
  const [conflict] = Object.entries(conflicts).find(([, isGiven]) => isGiven) ?? [];
  if (conflict) throw new TypeError(`rerun cannot be combined with ${conflict}`);
}

/** Like `jobOptions`, for a single job with `rerun`. @param {Options} options */
function rerunOptions(options) {
  checkRerun(options);
  return [...jobOptions(Object.create(options, { rerun: { value: false } })), 'RERUN'];
}

module.exports = { checkRerun, rerunOptions };
