// The option `rerun`: adds a job with a key so that a run follows, even if the key's job is running.
//
// The job is offered under one key after another, until the server says that it is new. All these jobs are in one group,
// so they run one at a time. A reply of `known` never suffices, because a node that is cut off answers from old replicas.

'use strict';

const { DisqueError, Refused, ReplyLost } = require('./errors.js');
const { fields, hasEnded } = require('./replies.js');
const { jobOptions } = require('./words.js');

/** @typedef {Record<string, any>} Options */

/** A call tries so many keys. It needs more than three only if many jobs of its group may run at once. */
const MAX_KEYS = 100;
/** The server's limit of 1 KiB, less the longest prefix. */
const MAX_KEY_BYTES = 1024 - `disque-rerun:${MAX_KEYS - 1}:`.length;

/** @param {unknown} key */
const bytesOf = (key) => (Buffer.isBuffer(key) ? key : Buffer.from(String(key)));

/**
 * @param {Options} options
 * @param {boolean} [isCallback]
 */
function checkRerun({ key, window, prepared, after, barrier, asynchronous, retry }, isCallback) {
  if (key == null) throw new TypeError('rerun needs a key');
  if (bytesOf(key).length > MAX_KEY_BYTES)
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

/**
 * Yields each key to try, and whether it replaces a waiting job. The first job keeps its place in a backlog.
 *
 * @param {Options} options
 * @param {boolean} isSecondTaken
 */
function* rerunKeys({ key, replace }, isSecondTaken) {
  for (let at = 0; at < MAX_KEYS; at++) {
    const number = isSecondTaken && at < 2 ? 1 - at : at;
    yield { key: numbered(key, number), replace: Boolean(number || replace) };
  }
}

/** @type {(key: unknown, number: number) => Buffer} */
const numbered = (key, number) => Buffer.concat([Buffer.from(number ? `disque-rerun:${number}:` : ''), bytesOf(key)]);

/**
 * Returns the key to look up before a job with `replace` is added. A job that was added during a run waits under that
 * key, also once the first is free again.
 *
 * @param {Options} options
 */
const secondKey = ({ key, rerun, replace }) => (rerun && replace ? numbered(key, 1) : undefined);

/**
 * Whether the reply to SHOW KEY is an unfinished job. A wrong answer costs one more run.
 *
 * @param {Promise<any>} reply
 */
async function isTaken(reply) {
  try {
    const shown = fields(await reply);
    return shown !== null && !hasEnded(shown);
  } catch (error) {
    if (error instanceof Refused || error instanceof ReplyLost) return false;
    throw error;
  }
}

/** Checks the options, and returns the words that all commands of the call have. @param {Options} options */
function sharedWords(options) {
  checkRerun(options);
  const absent = { value: undefined };
  const group = { value: options.group ?? options.key };
  return jobOptions(Object.create(options, { rerun: absent, key: absent, replace: absent, group }));
}

/**
 * Resolves to the ID of the new job. A resend that finds its own job goes on to the next key.
 *
 * @param {import('./cluster.js').Cluster} cluster
 * @param {import('./adding.js').Adding & { rerun: Options }} adding
 */
async function addForRerun(cluster, { job, timeout, options, deadline, rerun }) {
  const second = secondKey(rerun);
  const route = { repeatable: true, deadline };
  const isSecondTaken = second !== undefined && (await isTaken(cluster.send(['SHOW', 'KEY', job[0], second], route)));
  let isFirst = second === undefined;
  for (const { key, replace } of rerunKeys(rerun, isSecondTaken)) {
    const build = () => {
      const left = isFirst || !deadline ? timeout : deadline.fit(timeout);
      isFirst = false;
      return ['ADDJOB', ...job, left, 'DEDUP', key, 'WITHSTATE', ...(replace ? ['REPLACE'] : []), ...options];
    };
    const { reply } = await cluster.exchange(build, {
      lane: 'pipeline',
      patience: timeout,
      repeatable: true,
      deadline,
    });
    if (String(reply[1]) === 'new') return String(reply[0]);
  }
  throw new DisqueError(`the job was not added, because ${MAX_KEYS} jobs with its key are unfinished`);
}

module.exports = { addForRerun, checkRerun, rerunKeys, secondKey, sharedWords };
