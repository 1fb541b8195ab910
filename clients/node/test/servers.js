// Real servers for the tests, from the program that DISQUE_SERVER names.

import { spawn } from 'node:child_process';
import { createSocket } from 'node:dgram';
import { mkdtempSync, rmSync } from 'node:fs';
import { connect, createServer } from 'node:net';
import { tmpdir } from 'node:os';
import { join } from 'node:path';

import { Disque } from '../src/index.js';

const PATIENCE = 20_000;

function isFree(port) {
  return new Promise((resolve) => {
    const server = createServer().once('error', () => resolve(false));
    server.listen(port, '127.0.0.1', () => server.close(() => resolve(true)));
  });
}

/** Asks by connecting: who tries to listen instead may be in the way of the server. */
function answers(port) {
  return new Promise((resolve) => {
    const socket = connect(port, '127.0.0.1', () => resolve(true)).once('error', () => resolve(false));
    socket.once('connect', () => socket.destroy());
  });
}

/** Holds the UDP port of the same number until the process ends, so that no concurrent test picks the TCP port. */
function reserve(port) {
  return new Promise((resolve) => {
    const socket = createSocket('udp4').unref();
    socket.once('error', () => socket.close(() => resolve(false))).bind(port, '127.0.0.1', () => resolve(true));
  });
}

/** Below the ports that the system gives to outgoing connections, and so is the one for nodes, 10000 above. */
export async function freePort() {
  for (;;) {
    const port = 10_000 + Math.floor(Math.random() * 10_000);
    if ((await reserve(port)) && (await isFree(port)) && (await isFree(port + 10_000))) return port;
  }
}

/** Waits for something that must come. */
export async function eventually(holds, what) {
  const until = Date.now() + PATIENCE;
  while (!(await holds())) {
    if (Date.now() > until) throw new Error(`waited in vain until ${what}`);
    await new Promise((resolve) => setTimeout(resolve, 5));
  }
}

class Server {
  constructor(port, options) {
    this.port = port;
    this.address = `127.0.0.1:${port}`;
    this.options = options;
    this.dir = mkdtempSync(join(tmpdir(), 'disque-node-'));
  }

  async start() {
    const options = ['--port', this.port, '--bind', '127.0.0.1', '--dir', this.dir, '--appendonly', 'no', ...this.options];
    this.process = spawn(process.env.DISQUE_SERVER, options.map(String), { stdio: 'ignore' });
    await eventually(() => answers(this.port), 'the server listens');
    return this;
  }

  async kill() {
    const ended = new Promise((resolve) => this.process.once('exit', resolve));
    this.process.kill('SIGKILL');
    await ended;
  }

  async remove() {
    if (this.process.exitCode === null && this.process.signalCode === null) await this.kill();
    rmSync(this.dir, { recursive: true, force: true });
  }
}

/** A server that ends with the test. */
export async function start(test, ...options) {
  const server = await new Server(await freePort(), options).start();
  test.after(() => server.remove());
  return server;
}

/** Servers that know each other. */
export async function cluster(test, count, ...options) {
  const ports = [];
  while (ports.length < count) ports.push(await freePort());
  const seeds = ports.map((port) => `127.0.0.1:${port}`);
  const servers = await Promise.all(ports.map((port) => new Server(port, ['--cluster-seeds', ...seeds, ...options]).start()));
  test.after(() => Promise.all(servers.map((server) => server.remove())));
  await members(servers);
  return servers;
}

/** Waits until each server has loaded its file and reaches every other. */
export async function members(servers) {
  const facts = ['loading:0', `cluster_reachable_nodes:${servers.length - 1}`];
  for (const server of servers) {
    // A node refuses HELLO while it loads, and the default rounds last less than two seconds.
    const disque = new Disque(server.address, { rounds: 16 });
    const isReady = (info) => facts.every((fact) => String(info).split('\r\n').includes(fact));
    await eventually(async () => isReady(await disque.command('INFO')), 'the nodes know each other');
    disque.close();
  }
}

/** How many renewals the server has received. */
export async function renewals(disque) {
  return Number(/cmdstat_working:calls=(\d+)/.exec(await disque.command('INFO', 'commandstats'))?.[1] ?? 0);
}
