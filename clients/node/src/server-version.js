// Warns of a server that is too old for this package.

'use strict';

const { warnOnce } = require('./options.js');
const { fields } = require('./replies.js');

const OLDEST = '0.12.0';

/**
 * A process warns only once.
 *
 * @param {Promise<any>} hello The reply to `HELLO 2`.
 * @param {string} node
 */
async function checkVersion(hello, node) {
  const version = await hello.then(outdatedVersion, (error) =>
    // The HELLO of Disque 1.0-rc1 takes no arguments.
    /wrong number of arguments/.test(error?.message) ? '1.0-rc1' : undefined,
  );
  if (!version) return;
  const text = `the server at ${node} runs version ${version}, but this package needs ${OLDEST} or later; upgrade the server`;
  warnOnce('DISQUE_OLD_SERVER', text, 'old server');
}

/** @param {unknown} reply */
function outdatedVersion(reply) {
  const version = String((Array.isArray(reply) && fields(reply)?.version) || OLDEST);
  return version.localeCompare(OLDEST, 'en', { numeric: true }) < 0 ? version : undefined;
}

module.exports = { checkVersion };
