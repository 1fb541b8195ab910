// The steps of README.md for Node.js.

import { AsyncLocalStorage } from 'node:async_hooks';
import { execSync, spawn, spawnSync } from 'node:child_process';
import { once } from 'node:events';
import { appendFileSync, existsSync, writeFileSync } from 'node:fs';
import { createServer } from 'node:net';
import { setTimeout as sleep } from 'node:timers/promises';

const { GiveUp, TryAgain } = await import(`${process.env.DISQUE_NODE_PACKAGE}/src/index.mjs`);
const directory = process.env.SCENARIO_DIR;
const user = new AsyncLocalStorage();

export class Transient extends Error {
  name = 'Transient';
}
export class Permanent extends Error {
  name = 'Permanent';
}

export function report(word, name, detail = '-') {
  appendFileSync(`${directory}/events.log`, `${word} ${name} ${process.pid} ${detail}\n`);
}

/** The stack of a library's asynchronous error has no frame of the task. */
const ofLibrary = (text) => Object.assign(new Transient(text), { stack: '' });

const STEPS = {
  ok: () => {},
  sleep: (seconds) => sleep(1000 * seconds),
  async hold(_, name) {
    while (!existsSync(`${directory}/${name}`)) await sleep(50);
  },
  release: (name) => writeFileSync(`${directory}/${name}`, ''),
  hang: () => sleep(2 ** 30),
  obey: (_, __, signal) => sleep(2 ** 30, undefined, { signal }),
  async shell(seconds, name, signal) {
    const shell = spawn('sh', ['-c', `sleep ${seconds} & echo $!; wait`], { signal });
    shell.stdout.once('data', (pid) => report('spawned', name, Number(pid)));
    await once(shell, 'exit');
  },
  background: (seconds, name) =>
    report('spawned', name, Number(execSync(`sleep ${seconds} >/dev/null 2>&1 & echo $!`))),
  'log-in'(_, name) {
    report('user', name, user.getStore() ?? 'nobody');
    user.enterWith(name);
  },
  block: (seconds) => Atomics.wait(new Int32Array(new SharedArrayBuffer(4)), 0, 0, 1000 * seconds),
  spin: () => /^(a+)+b$/.test('a'.repeat(100)),
  fail: () => Promise.reject(new Transient('this may pass')),
  reject: () => Promise.reject(new Permanent('this will not pass')),
  'try-again': (text) => Promise.reject(new TryAgain('', { delay: 3_600_000, cause: ofLibrary(text) })),
  'give-up': (text) => Promise.reject(new GiveUp('no use', { cause: ofLibrary(text) })),
  wrap: (text, name) =>
    Promise.reject(new Permanent(`cannot insert ${'column, '.repeat(80)}${name}`, { cause: ofLibrary(text) })),
  crash: () => process.kill(process.pid, 'SIGKILL'),
  async spawn(seconds, name) {
    const child = spawn('sleep', [seconds]);
    report('spawned', name, child.pid);
    const [status, signal] = await once(child, 'exit');
    if (status !== 0) throw new Error(`the subprocess has ended with ${status ?? signal}`);
  },
  orphan: () => spawnSync('sh', ['-c', 'true & exec true']),
  listen: (port) => once(createServer().listen(Number(port), '127.0.0.1'), 'listening'),
};

export async function perform(name, steps, signal) {
  for (const [step, value] of steps.split(',').map((text) => text.split(':'))) await STEPS[step](value, name, signal);
}
