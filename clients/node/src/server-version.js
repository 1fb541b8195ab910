// Reads the version of a server, and warns of one that is too old for this package.

'use strict';

const { warnOnce } = require('./options.js');
const { fields } = require('./replies.js');

const OLDEST = '0.14.0';

/** A numeric `localeCompare` would first load its tables. @param {string} version */
const sortable = (version) => version.replace(/\d+/g, (number) => number.padStart(10, '0'));

/**
 * A process warns only once.
 *
 * @param {Promise<any>} hello The reply to `HELLO 2`.
 * @param {string} node
 */
function checkVersion(hello, node) {
  /** @param {string} version */
  const warn = (version) => {
    const text = `the server at ${node} runs version ${version}, but this package needs ${OLDEST} or later; upgrade the server`;
    warnOnce('DISQUE_OLD_SERVER', text, 'old server');
  };
  hello.then(
    (reply) => {
      const version = Array.isArray(reply) && fields(reply)?.version;
      if (version && sortable(version) < sortable(OLDEST)) warn(version);
    },
    // The HELLO of Disque 1.0-rc1 takes no arguments.
    (error) => /wrong number of arguments/.test(error?.message) && warn('1.0-rc1'),
  );
}

module.exports = { checkVersion };
