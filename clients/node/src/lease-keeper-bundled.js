// The thread of the lease keeper in a bundle, which lacks lease-keeper-thread.js and the modules that it loads.
//
// Its program is text, since bundlers rewrite code, and uses only Node.js's own modules. It does not serve a supervisor,
// which has the file. Nor does it search for jobs that were delivered and not read: the worker drops those if their leases have ended.

'use strict';

const { Worker: Thread } = require('node:worker_threads');

const { WATCH } = require('./lease-keeper-watch.js');
const { portableTlsOptions } = require('./tls.js');

/** How often the thread gets the nodes again, with the present content of the certificate files. */
const REFRESH = 60_000;

const PROGRAM = String.raw`
const [{ parentPort, workerData }, { once }, net, tls, { createInterface }] = [
  'worker_threads', 'events', 'net', 'tls', 'readline',
].map((name) => process.getBuiltinModule(name));
const { table, name } = workerData;
let { nodes } = workerData;
parentPort.on('message', (message) => (nodes = message?.nodes ?? nodes));

const bulk = (word) => '$' + Buffer.byteLength(word) + '\r\n' + word + '\r\n';
const encode = (words) => '*' + words.length + '\r\n' + words.map(String).map(bulk).join('');

function open({ host, port, encryption, timeout }) {
  const checkServerIdentity = (host, certificate) => {
    const error = tls.checkServerIdentity(host, certificate);
    return error && encryption.aliases.some((alias) => !tls.checkServerIdentity(alias, certificate)) ? undefined : error;
  };
  const socket = encryption ? tls.connect({ ...encryption.options, host, port, checkServerIdentity }) : net.connect(port, host);
  return socket.on('error', () => {}).setTimeout(timeout, () => socket.destroy(new Error('no reply')));
}

// Resolves to the lengths of the leases that the node has renewed. Each of these commands has a reply of one line.
async function renewAt(node, block) {
  const socket = open(node);
  try {
    await once(socket, node.encryption ? 'secureConnect' : 'connect');
    // A WORKING that followed the job's NACK would take the job out of its queue, so the table is read only now.
    const jobs = block.lasts() ? block.jobs().filter(({ isKept }) => isKept) : [];
    const [sentAt, leases] = [Number(process.hrtime.bigint()) / 1e6, []];
    const greeting = [...node.login, ['CLIENT', 'SETNAME', name]];
    const commands = [...greeting, ...jobs.map(({ id, token }) => ['WORKING', id, 'TOKEN', token])];
    socket.write(commands.map(encode).join(''));
    let at = -greeting.length;
    for await (const reply of createInterface({ input: socket, crlfDelay: Infinity })) {
      if (at >= 0 && reply.startsWith(':')) {
        leases.push(1000 * Number(reply.slice(1)));
        block.setLeaseEnd(jobs[at], sentAt + leases.at(-1));
      }
      if (++at === jobs.length) break;
    }
    return leases;
  } finally {
    socket.destroy();
  }
}

async function keepLeases(block) {
  while (block.lasts()) {
    let leases = [];
    for (let tries = nodes.length; tries > 0 && block.jobs().some(({ isKept }) => isKept); tries--) {
      leases = await renewAt(nodes[0], block).catch(() => []);
      if (leases.length > 0 || !block.lasts()) break;
      nodes.push(nodes.shift());
    }
    await block.pause(leases);
  }
}

${WATCH}(table, (block) => void keepLeases(block));
`;

/**
 * Returns where the thread can renew leases, the best node first.
 *
 * @param {import('./cluster.js').Cluster} cluster
 */
function nodesOf(cluster) {
  const { tls: options, seedHosts, connectTimeout } = cluster.settings;
  const addresses = new Set(cluster.addresses().map((address) => address.via ?? address));
  return [...addresses].map(({ host, port, username, password, tls }) => ({
    host,
    port,
    login: username || password ? [['AUTH', ...(username ? [username] : []), password ?? '']] : [],
    encryption: tls ? portableTlsOptions(host, options, seedHosts) : undefined,
    timeout: connectTimeout,
  }));
}

/**
 * @param {import('./cluster.js').Cluster | undefined} cluster Without one, the thread only credits time.
 * @param {{ table: import('./job-table.js').JobTable, name: string }} shared
 * @param {import('node:worker_threads').WorkerOptions} options
 */
function startBundledThread(cluster, { table, name }, options) {
  const nodes = () => (cluster ? nodesOf(cluster) : []);
  const workerData = { table: { ...table }, name, nodes: nodes() };
  const thread = new Thread(PROGRAM, { ...options, eval: true, workerData });
  const refresh = () => {
    try {
      thread.postMessage({ nodes: nodes() });
    } catch {
      // A certificate file is missing while it is being replaced. The thread keeps what it has.
    }
  };
  const timer = setInterval(refresh, REFRESH).unref();
  return thread.once('exit', () => clearInterval(timer));
}

module.exports = { startBundledThread };
