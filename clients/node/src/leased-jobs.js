// Finds the jobs that the cluster has leased to a worker process.
//
// A process whose event loop is blocked cannot read the reply to its last GETJOB, so only the cluster knows those jobs. The
// search visits every job of every node, and is meant for that rare case.

'use strict';

const { randomBytes } = require('node:crypto');
const { hostname } = require('node:os');

const { fields } = require('./replies.js');

/** The name that this process's workers give to their connections. Containers can have equal host names and process IDs. */
const CONNECTION_NAME = `${hostname()}-${randomBytes(4).toString('hex')}:${process.pid}`.replace(/[^!-~]/g, '_');

/**
 * Resolves to the IDs of the jobs. It leaves out nodes that fail or refuse, and never rejects.
 *
 * @param {import('./cluster.js').Cluster} cluster
 * @param {string} name That of the process's connections, which must still be open.
 */
async function findLeasedJobs(cluster, name) {
  /** @type {string[]} */
  const found = [];
  /** @param {import('./connection.js').Address} node */
  async function search(node) {
    let cursor = '0';
    do {
      /** @type {[Buffer, Buffer[]]} */
      const [next, ids] = await cluster.sendTo(node, ['JSCAN', cursor, 'COUNT', 10_000, 'STATE', 'working']);
      const replies = await Promise.all(ids.map((id) => cluster.sendTo(node, ['SHOW', id, 'WORKER'])));
      for (const shown of replies.map(fields)) if (shown?.['worker-name'] === name) found.push(shown.id);
      cursor = String(next);
    } while (cursor !== '0');
  }
  await Promise.allSettled((await cluster.discover().catch(() => [])).map(search));
  return found;
}

module.exports = { CONNECTION_NAME, findLeasedJobs };
