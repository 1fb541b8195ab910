// The thread of the lease keeper in a bundle, which lacks lease-keeper-thread.js and the modules that it loads.
//
// Its program is text, since bundlers rewrite code, and uses only Node.js's own modules. It renews leases and credits time by
// the rules of that file. It does not serve a supervisor, which has the file. Nor does it search for jobs that were delivered
// and not read: the worker drops those if their leases have ended.

'use strict';

const { Worker: Thread } = require('node:worker_threads');

const { MAX_CREDIT, ID_BYTES } = require('./job-table.js');
const { portableTlsOptions } = require('./tls.js');

/** How often the thread gets the nodes again, with the present content of the certificate files. */
const REFRESH = 60_000;

const PROGRAM = String.raw`
const [{ parentPort, workerData }, { once }, net, tls, { createInterface }, { setTimeout: sleep }] = [
  'worker_threads', 'events', 'net', 'tls', 'readline', 'timers/promises',
].map((name) => process.getBuiltinModule(name));
const { table, rules, name } = workerData;
const { BEAT, IDLE_BEAT, BLOCKED, RENEWAL, LONGEST_BLOCK, OVERDUE, MAX_CREDIT, ID_BYTES } = rules;
let { nodes } = workerData;
parentPort.on('message', (message) => (nodes = message?.nodes ?? nodes));

const now = () => Number(process.hrtime.bigint()) / 1e6;
const usedRows = () => [...table.serials.keys()].filter((row) => table.serials[row] !== 0);
const idOf = (row) => Buffer.from(table.ids.subarray(row * ID_BYTES, (row + 1) * ID_BYTES)).toString();
const timeLeft = (row) => (table.deadlines[row] || Infinity) + Math.min(table.credits[row], MAX_CREDIT) - now();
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
    const rows = block.lasts() ? usedRows().filter((row) => table.tokens[row] !== 0 && block.keeps(row)) : [];
    const [ids, sentAt, leases] = [rows.map(idOf), now(), []];
    const greeting = [...node.login, ['CLIENT', 'SETNAME', name]];
    const commands = [...greeting, ...rows.map((row, at) => ['WORKING', ids[at], 'TOKEN', table.tokens[row]])];
    socket.write(commands.map(encode).join(''));
    let at = -greeting.length;
    for await (const reply of createInterface({ input: socket, crlfDelay: Infinity })) {
      if (at >= 0 && reply.startsWith(':')) {
        leases.push(1000 * Number(reply.slice(1)));
        if (idOf(rows[at]) === ids[at]) table.leaseEnds[rows[at]] = sentAt + leases.at(-1);
      }
      if (++at === rows.length) break;
    }
    return leases;
  } finally {
    socket.destroy();
  }
}

async function keepLeases(block) {
  while (block.lasts()) {
    let leases = [];
    for (let tries = nodes.length; tries > 0 && usedRows().some(block.keeps); tries--) {
      leases = await renewAt(nodes[0], block).catch(() => []);
      if (leases.length > 0 || !block.lasts()) break;
      nodes.push(nodes.shift());
    }
    await sleep(Math.min(RENEWAL, ...leases.map((lease) => lease / 3 || RENEWAL)));
  }
}

async function watch(beat, since) {
  let isAllowed = true;
  const lasts = () => Atomics.load(table.beats, 0) === beat;
  Atomics.add(table.blocks, 0, 1);
  keepLeases({ lasts, keeps: (row) => isAllowed || (timeLeft(row) > 0 && now() - since < LONGEST_BLOCK) });
  for (let credited = -2 * BEAT; lasts(); await sleep(BEAT)) {
    const [rows, duration] = [usedRows(), now() - since];
    const blocker = rows.find((row) => table.serials[row] === Atomics.load(table.running, 0));
    if (blocker !== undefined) for (const row of rows) if (row !== blocker) table.credits[row] += duration - credited;
    credited = duration;
    const timesLeft = (blocker === undefined ? rows : [blocker]).map(timeLeft);
    const isWithinLimit = timesLeft.some((left) => left !== Infinity && left > -OVERDUE);
    isAllowed = isWithinLimit || duration < (timesLeft.includes(Infinity) ? LONGEST_BLOCK : OVERDUE);
  }
}

(async () => {
  for (let beat, since = 0, checks = 0; ; await sleep(BEAT)) {
    const [latest, period] = [Atomics.load(table.beats, 0), Atomics.load(table.isIdle, 0) === 1 ? IDLE_BEAT : BEAT];
    if (latest !== beat) [beat, since, checks] = [latest, now(), 0];
    else if (++checks > 1 && now() - since >= BLOCKED * period) await watch(beat, since);
  }
})();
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
 * @param {{ table: import('./job-table.js').JobTable, rules: Record<string, number>, name: string }} shared
 * @param {import('node:worker_threads').WorkerOptions} options
 */
function startBundledThread(cluster, { table, rules, name }, options) {
  const nodes = () => (cluster ? nodesOf(cluster) : []);
  const workerData = { table: { ...table }, rules: { ...rules, MAX_CREDIT, ID_BYTES }, name, nodes: nodes() };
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
