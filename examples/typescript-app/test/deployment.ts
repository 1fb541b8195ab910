// Three nodes and the application's processes, which end with the test.

import { spawn } from 'node:child_process';
import { once } from 'node:events';
import { existsSync, mkdtempSync, readFileSync, readdirSync, rmSync, writeFileSync } from 'node:fs';
import { tmpdir } from 'node:os';
import { join } from 'node:path';
import type { TestContext } from 'node:test';
import { setTimeout as sleep } from 'node:timers/promises';
import { fileURLToPath } from 'node:url';

import { Disque } from 'disque-client';
import { startServer } from 'disque-client/testing';

const path = (name: string) => fileURLToPath(new URL(name, import.meta.url));

export async function eventually(what: string, holds: () => unknown): Promise<void> {
  for (const deadline = Date.now() + 150_000; !(await holds()); await sleep(50)) {
    if (Date.now() > deadline) throw new Error(`timed out waiting until ${what}`);
  }
}

async function startCluster(t: TestContext): Promise<string[]> {
  const nodes = await Promise.all([1, 2, 3].map(() => startServer({ args: ['--appendonly', 'yes'] })));
  t.after(() => Promise.all(nodes.map((node) => node.stop())));
  const clients = nodes.map(({ address }) => new Disque(address));
  for (const { port } of nodes.slice(1)) await clients[0].command('CLUSTER', 'MEET', '127.0.0.1', port);
  for (const disque of clients) {
    await eventually('the nodes have met', async () =>
      String(await disque.command('INFO')).includes('cluster_reachable_nodes:2'),
    );
    disque.close();
  }
  return nodes.map(({ address }) => address);
}

export async function deploy(t: TestContext) {
  const groups: number[] = [];
  t.after(() => groups.forEach(killGroup));
  const addresses = await startCluster(t);
  const cwd = mkdtempSync(join(tmpdir(), 'billing-'));
  t.after(() => rmSync(cwd, { recursive: true, force: true, maxRetries: 3 }));
  const disque = new Disque(addresses[2]);
  t.after(() => disque.close());

  function start(address: string, ...command: string[]) {
    const env = { ...process.env, DISQUE_URL: address, PORT: '0' };
    const child = spawn(process.execPath, command, { cwd, env, detached: true });
    const started = { child, output: '', status: once(child, 'exit').then(([status]) => status) };
    for (const stream of [child.stdout, child.stderr]) stream.on('data', (text) => (started.output += text));
    groups.push(child.pid!);
    return started;
  }

  const web = start(addresses[0], path('../src/web.js'));
  await eventually('the web server listens', () => web.output.includes('\n'));
  const origin = /http:\S+/.exec(web.output)?.[0];

  return {
    disque,
    startWorker: (file: string, ...options: string[]) =>
      start(addresses[1], path('../../node_modules/.bin/disque-worker'), path(file), ...options),
    /** Starts a billing run, and resolves to a function that waits for its summary. */
    async startRun(invoices: object[]) {
      const { url } = (await (
        await fetch(`${origin}/runs`, { method: 'POST', body: JSON.stringify(invoices) })
      ).json()) as { url: string };
      const read = async () =>
        ((await (await fetch(origin + url)).json()) as { summary?: { written: number; errors: string[] } }).summary;
      return async () => (await eventually('the run has ended', read), (await read())!);
    },
    /** For each job that has begun to wait for `proceed`, its process. */
    waiting: () =>
      (existsSync(join(cwd, 'waiting'))
        ? readFileSync(join(cwd, 'waiting'), 'utf8').match(/\d+/g)?.map(Number)
        : undefined) ?? [],
    proceed: () => writeFileSync(join(cwd, 'proceed'), ''),
    invoices: () => readdirSync(join(cwd, 'invoices')).map((name) => readFileSync(join(cwd, 'invoices', name), 'utf8')),
    async deadCustomers(): Promise<string[]> {
      return (await disque.deadLetters('write-invoice')).map(({ body }) => JSON.parse(String(body)).customer).sort();
    },
  };
}

function killGroup(pid: number): void {
  try {
    process.kill(-pid, 'SIGKILL');
  } catch {
    // It has already ended.
  }
}
