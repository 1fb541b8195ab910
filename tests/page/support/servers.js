// Starts servers and proxies. A test file calls `stopAll` when it no longer needs them.

import { spawn } from 'node:child_process';
import { createSocket } from 'node:dgram';
import { once } from 'node:events';
import { existsSync, mkdtempSync, rmSync, writeFileSync } from 'node:fs';
import { createServer } from 'node:net';
import { tmpdir } from 'node:os';
import { join } from 'node:path';
import { fileURLToPath } from 'node:url';

import Redis from 'ioredis';

import { eventually } from './test.js';

const cleanups = [];

export async function stopAll() {
  while (cleanups.length > 0) await cleanups.pop()();
}

const canListen = (port) =>
  new Promise((resolve) => {
    const server = createServer().once('error', () => resolve(false));
    server.listen(port, '127.0.0.1', () => server.close(() => resolve(true)));
  });

/** Binds the UDP port until the process ends, so that no concurrent test picks the TCP port of that number. */
const reserve = (port) =>
  new Promise((resolve) => {
    const socket = createSocket('udp4').unref();
    socket.once('error', () => socket.close(() => resolve(false))).bind(port, '127.0.0.1', () => resolve(true));
  });

/** Returns a free port with a free bus port, both below the ephemeral range. Chromium refuses port 10080. */
async function freePort() {
  for (;;) {
    const port = 10_100 + Math.floor(Math.random() * 1900);
    if ((await reserve(port)) && (await canListen(port)) && (await canListen(port + 10_000))) return port;
  }
}

function scratchFolder() {
  const folder = mkdtempSync(join(tmpdir(), 'disque-page-'));
  cleanups.push(() => rmSync(folder, { recursive: true, force: true }));
  return folder;
}

/** Starts a program, and waits until `isReady` accepts its output. */
async function startProgram(program, args, isReady, env = {}) {
  const child = spawn(program, args.map(String), { env: { ...process.env, ...env } });
  const closed = once(child, 'close');
  cleanups.push(() => (child.kill('SIGKILL'), closed));
  let output = '';
  for (const stream of [child.stdout, child.stderr]) stream.on('data', (data) => (output += data));
  await eventually(() => isReady(output) || `${program} is not ready: ${output}`).toBe(true);
  return { output: () => output, stop: () => (child.kill('SIGKILL'), closed), freeze: () => child.kill('SIGSTOP') };
}

/** Starts a script of this folder that uses the Node.js package, and waits until it prints `ready`. */
export function startApplication(script, ...args) {
  const path = (relative) => fileURLToPath(new URL(relative, import.meta.url));
  // The package finds its dependency among those of the tests.
  const env = { NODE_PATH: path('../node_modules') };
  return startProgram(process.execPath, [path(script), ...args], (output) => output.includes('ready'), env);
}

/** Starts a scenario of `shop.cjs`, whose worker is at the next node. Its `ids` are those of the jobs that it has named. */
export async function startShop(node, scenario) {
  const shop = await startApplication('shop.cjs', node.port, (node.next ?? node).port, scenario);
  return { ...shop, ids: JSON.parse(shop.output().match(/^ready (.*)$/m)[1]) };
}

/** Returns a function that runs commands on one connection. It splits its first argument at spaces. */
function connect(port) {
  const options = { lazyConnect: true, enableReadyCheck: false, disableClientInfo: true, retryStrategy: null };
  const client = new Redis(port, '127.0.0.1', options);
  cleanups.push(() => client.disconnect());
  return (words, ...more) => client.call(...words.split(' '), ...more);
}

export async function startNode(...options) {
  const [port, httpPort] = [await freePort(), await freePort()];
  const args = ['--port', port, '--bind', '127.0.0.1', '--dir', scratchFolder(), '--http-port', httpPort];
  const isReady = (log) => log.includes('ready to accept');
  const start = () => startProgram(process.env.DISQUE_SERVER, [...args, '--http-page', 'yes', ...options], isReady);
  const { stop, freeze } = await start();
  const url = `http://127.0.0.1:${httpPort}/`;
  return { port, url, run: connect(port), connect: () => connect(port), stop, freeze, start };
}

/** Starts three nodes, and waits until each reaches the others. `next` is the node for the workers of a node's producers. */
export async function startCluster(...options) {
  const nodes = await Promise.all([startNode(...options), startNode(...options), startNode(...options)]);
  for (const [at, { run }] of nodes.entries()) await run('CLUSTER MEET 127.0.0.1', nodes.at(at - 1).port);
  for (const { run } of nodes) await eventually(() => run('INFO')).toContain('cluster_reachable_nodes:2');
  for (const [at, node] of nodes.entries()) node.next = nodes[(at + 1) % nodes.length];
  return nodes;
}

/** Starts nginx with nothing but `proxy_pass`, and returns the dashboard's address under a sub-path of `host`. */
export async function startProxy(node, host) {
  const [folder, port] = [scratchFolder(), await freePort()];
  const paths = ['client_body', 'proxy', 'fastcgi', 'uwsgi', 'scgi'].map((name) => `${name}_temp_path ${name};`);
  writeFileSync(
    join(folder, 'nginx.conf'),
    `daemon off; master_process off; pid nginx.pid; error_log stderr; events {}
     http {
       access_log off; ${paths.join(' ')}
       server { listen 127.0.0.1:${port}; location /tools/disque/ { proxy_pass ${node.url}; } }
     }`,
  );
  // nginx writes this file once it listens.
  const isReady = () => existsSync(join(folder, 'nginx.pid'));
  await startProgram('nginx', ['-e', 'stderr', '-c', 'nginx.conf', '-p', folder], isReady);
  return `http://${host}:${port}/tools/disque/`;
}

/** Fetches a job, and returns its ID. */
export const fetchJob = async (run, queue) => (await run('GETJOB FROM', queue))[0][1];
