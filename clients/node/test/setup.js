// Clients and workers that end with the test.

import { once } from 'node:events';

import * as library from '../src/index.js';
import { eventually, start } from './servers.js';

export function client(t, address, options) {
  const disque = new library.Disque(address, options);
  t.after(() => disque.close());
  return disque;
}

/** Runs a worker for `handlers`, an object with a function for each queue. */
export function work(t, address, handlers, options) {
  const worker = new library.Worker(address, { grace: 0, ...options });
  const errors = [];
  worker.on('error', (error) => errors.push(error));
  for (const [queue, handler] of Object.entries(handlers)) worker.handle(queue, handler);
  const running = worker.run();
  const stop = () => (worker.stop(), running);
  t.after(() => worker.stop());
  return { worker, errors, stop };
}

export async function single(t, ...args) {
  const server = await start(t, ...args);
  return { server, address: server.address, disque: client(t, server.address) };
}

export async function infoNumber(disque, name) {
  return Number(new RegExp(`^${name}:(\\d+)`, 'm').exec(await disque.command('INFO'))[1]);
}

export const allDone = (disque) =>
  eventually(async () => (await infoNumber(disque, 'registered_jobs')) === 0, 'all jobs are done');

/** Resolves to the reason once the job's signal aborts. */
export async function aborted({ signal }) {
  if (!signal.aborted) await once(signal, 'abort');
  return signal.reason.reason;
}

/** A promise with a `resolve` method. */
export function latch() {
  let resolve;
  const promise = new Promise((settle) => (resolve = settle));
  return Object.assign(promise, { resolve });
}
