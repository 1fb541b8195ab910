// The worker program `node` of the fault matrix. README.md has its contract.

import { spawn } from 'node:child_process';
import { once } from 'node:events';
import { existsSync } from 'node:fs';
import { createServer } from 'node:http';
import { createInterface } from 'node:readline';
import { setTimeout as sleep } from 'node:timers/promises';

const { env } = process;
const { Disque, Worker } = await import(`${env.DISQUE_NODE_PACKAGE ?? '../../../clients/node'}/src/index.js`);
const tls = env.FAULTS_CA ? { ca: env.FAULTS_CA, cert: env.FAULTS_CERT, key: env.FAULTS_KEY } : undefined;

async function produce() {
  const disque = new Disque(env.FAULTS_URL, { tls });
  for await (const line of createInterface({ input: process.stdin })) {
    const [queue, name, action] = line.split(' ');
    try {
      await disque.add(queue, `${name} ${action}`, { retry: 1000 * env.FAULTS_RETRY });
      console.log(`added ${name}`);
    } catch (error) {
      console.error(error);
      console.log(`failed ${name}`);
    }
  }
  disque.close();
}

const ACTIONS = {
  ok: () => {},
  sleep: () => sleep(2000),
  fail: () => Promise.reject(new Error('this job always fails')),
  exit: () => Promise.reject(undefined),
  big: () => 'x'.repeat(70_000),
  async hold(name) {
    while (!existsSync(`${env.FAULTS_DIR}/${name}`)) await sleep(20);
  },
  async fork(name) {
    const child = spawn(process.execPath, [process.argv[1]], {
      env: { ...env, FAULTS_ROLE: 'add' },
      stdio: ['pipe', 'ignore', 'inherit'],
    });
    child.stdin.end(`first ${name}.child ok\n`);
    await once(child, 'exit');
  },
};

async function handle(job) {
  const [name, action] = job.text.split(' ');
  if (!action) throw new Error('no action');
  console.log(`started ${name}`);
  const result = await ACTIONS[action](name);
  console.log(`done ${name}`);
  return result;
}

if (env.FAULTS_ROLE === 'serve') createServer().listen(0, '127.0.0.1');
if (env.FAULTS_ROLE === 'add') await produce();
else await new Worker(env.FAULTS_URL, { tls, concurrency: 4 }).handle(['first', 'second'], handle).run();
