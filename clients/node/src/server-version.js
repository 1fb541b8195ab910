// Reads the version of a server, and warns of one that is too old for this package.

'use strict';

const { warnOnce } = require('./options.js');
const { fields } = require('./replies.js');

const OLDEST = '0.12.0';
/** Before this version, a job without a TTL expires after a day. */
const FIRST_WITHOUT_TTL = '0.13.0';

/** A numeric `localeCompare` would first load its tables. @param {string} version */
const sortable = (version) => version.replace(/\d+/g, (number) => number.padStart(10, '0'));

/**
 * A process warns only once.
 *
 * @param {Promise<any>} hello The reply to `HELLO 2`.
 * @param {string} node
 * @param {Map<string, boolean>} needsTtlAt Is updated.
 */
function checkVersion(hello, node, needsTtlAt) {
  /** @type {(version: string | undefined, isRc1?: boolean) => void} */
  const note = (version, isRc1 = false) => {
    const isBefore = (/** @type {string} */ other) => isRc1 || sortable(version ?? other) < sortable(other);
    needsTtlAt.set(node, isBefore(FIRST_WITHOUT_TTL));
    const text = `the server at ${node} runs version ${version}, but this package needs ${OLDEST} or later; upgrade the server`;
    if (isBefore(OLDEST)) warnOnce('DISQUE_OLD_SERVER', text, 'old server');
  };
  hello.then(
    (reply) => note(Array.isArray(reply) ? fields(reply)?.version : undefined),
    // The HELLO of Disque 1.0-rc1 takes no arguments.
    (error) => /wrong number of arguments/.test(error?.message) && note('1.0-rc1', true),
  );
}

module.exports = { checkVersion };
