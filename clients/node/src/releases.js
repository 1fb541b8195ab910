// Leaves out an option that servers of 0.12.0 lack, while the client knows such a server.

'use strict';

const { Refused } = require('./errors.js');

/**
 * Calls `send` with the option, or with none. The first command on a connection is sent before its version is known.
 *
 * @template T
 * @param {{ needsTtl: boolean }} cluster
 * @param {string} option
 * @param {(options: string[]) => Promise<T>} send
 */
async function withOption(cluster, option, send) {
  if (cluster.needsTtl) return send([]);
  return send([option]).catch((error) =>
    error instanceof Refused && cluster.needsTtl ? send([]) : Promise.reject(error),
  );
}

module.exports = { withOption };
