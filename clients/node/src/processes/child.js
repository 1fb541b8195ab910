// The program of a worker process: loads the application, and runs its worker.

'use strict';

const { resolve } = require('node:path');
const { pathToFileURL } = require('node:url');

const { DisqueError } = require('../errors.js');
const { CLUSTER, SUPERVISED, SUPERVISOR } = require('../internal.js');
const { Worker } = require('../worker.js');
const { SupervisorLink } = require('./link.js');

/** How often the process shows its supervisor that its event loop runs. */
const HEARTBEAT = 10_000;

/** @type {import('./worker-process.js').ProcessSettings} */
const settings = JSON.parse(process.argv.splice(2)[0]);
const link = new SupervisorLink(settings);
/** @type {Worker | undefined} */
let worker;

async function loadWorker() {
  const { file, exportName } = settings;
  SUPERVISED.isLoading = true;
  const loaded = await import(pathToFileURL(resolve(file)).href);
  SUPERVISED.isLoading = false;
  // The exports of a CommonJS module are its default export.
  const isCommonJs = typeof loaded.default === 'object' && !(loaded.default instanceof Worker);
  const exported = { ...loaded, ...(isCommonJs ? loaded.default : {}) };
  const found = new Set((exportName ? [exported[exportName]] : Object.values(exported)).filter((value) => value instanceof Worker));
  if (found.size > 1) throw new DisqueError(`${file} exports several workers; choose one with ${file}:NAME`);
  const [only] = found;
  if (!only) throw new DisqueError(`${file} exports no Worker${exportName ? ` named ${exportName}` : ''} of the disque-client that this command belongs to`);
  return only;
}

function stop() {
  if (worker) worker.stop();
  else process.exit(0);
}

async function main() {
  process.on('disconnect', stop);
  process.on('message', (/** @type {{ disque?: import('./link.js').Order } | null} */ message) => {
    if (message?.disque?.type === 'stop') stop();
    else if (message?.disque) link.receive(message.disque);
  });
  setInterval(() => link.send({ type: 'heartbeat' }), HEARTBEAT).unref();
  let status = 0;
  try {
    worker = await loadWorker();
    worker.concurrency = settings.concurrency ?? worker.concurrency;
    worker.disque[CLUSTER].addSeeds(settings.known);
    await worker.run({ only: settings.only, exclude: settings.exclude, [SUPERVISOR]: link });
  } catch (error) {
    console.error('disque-worker:', error instanceof DisqueError ? error.message : error);
    status = 1;
  }
  // This waits for the earlier reports too.
  await link.send(status === 0 ? { type: 'retire', why: 'its worker has stopped' } : { type: 'fail' });
  // Only this ends a handler that ignores its signal.
  process.exit(status);
}

main();
