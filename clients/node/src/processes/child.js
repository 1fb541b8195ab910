// The program of a worker process: loads the application, and lets the application's copy of this package run its worker.

'use strict';

const { resolve } = require('node:path');
const { pathToFileURL } = require('node:url');
const { types } = require('node:util');

const { logText } = require('../failure-text.js');
const { killOwnGroup } = require('./descendants.js');
const { releaseInspector } = require('./inspector.js');
const { IS_LOADING, PROTOCOL, SERVE, onOrder, sendReport } = require('./protocol.js');

/** How often the process shows its supervisor that its event loop runs. */
const HEARTBEAT = 10_000;
/** When the process first says what it waits for while it loads the application. The interval then doubles. */
const SLOW_LOAD = 5000;

/** @type {import('./worker-process.js').ProcessSettings} */
const settings = JSON.parse(process.argv.splice(2)[0]);
let isLoaded = false;

/** A mistake in how the application is packaged. Its stack trace would not help. */
class LoadError extends Error {}

/** @param {any} value */
const isWorker = (value) => typeof value?.[SERVE]?.protocol === 'number';

/**
 * Waits for a step of loading, and logs it while it takes long. An idle event loop is no reason to give up, because an
 * unreferenced timer or socket may still settle the promise.
 *
 * @template T
 * @param {Promise<T>} promise
 * @param {() => string} describe
 * @returns {Promise<T>}
 */
function awaitLoading(promise, describe) {
  let delay = SLOW_LOAD;
  const remind = () => {
    console.error(`disque-worker: still waiting for ${describe()}`);
    timer = setTimeout(remind, (delay = Math.min(2 * delay, 100 * SLOW_LOAD))).unref();
  };
  let timer = setTimeout(remind, delay).unref();
  return promise.finally(() => clearTimeout(timer));
}

/**
 * Resolves to the values of the exported promises.
 *
 * @param {[string, unknown][]} entries The names and values of the exports.
 */
function awaitExports(entries) {
  const promises = entries.filter(([, value]) => types.isPromise(value));
  const pending = new Set(promises.map(([name]) => name));
  const values = promises.map(([name, value]) => Promise.resolve(value).finally(() => pending.delete(name)));
  const hint = promises.length > 1 ? `. To wait only for the worker, name it with ${settings.file}:NAME` : '';
  const describe = () => `the promise that ${settings.file} exports as ${[...pending].join(', ')}${hint}`;
  return awaitLoading(Promise.all(values), describe);
}

/** @returns {Promise<(settings: import('./worker-process.js').ProcessSettings) => Promise<boolean>>} */
async function loadWorker() {
  const { file, exportName } = settings;
  Reflect.set(globalThis, IS_LOADING, true);
  const loaded = await awaitLoading(import(pathToFileURL(resolve(file)).href), () => `the import of ${file}`);
  // The exports of a CommonJS module are its default export, which Node.js also gives the name 'module.exports'.
  const isCommonJs = typeof loaded.default === 'object' && !isWorker(loaded.default);
  const exported = { ...loaded, ...(isCommonJs ? loaded.default : {}) };
  delete exported['module.exports'];
  const entries = Object.entries(exported).filter(([name]) => !exportName || name === exportName);
  let values = entries.map(([, value]) => value);
  // An application that starts asynchronously exports a promise of its worker. Beside a worker, a promise is something else.
  if (!values.some(isWorker)) values = await awaitExports(entries);
  Reflect.set(globalThis, IS_LOADING, false);
  const found = new Set(values.filter(isWorker));
  if (found.size > 1) throw new LoadError(`${file} exports several workers; choose one with ${file}:NAME`);
  const [only] = found;
  if (only?.[SERVE].protocol === PROTOCOL) return only[SERVE].serve;
  throw new LoadError(
    `${file} exports no Worker${exportName ? ` named ${exportName}` : ''} of the version of disque-client that this command belongs to`,
  );
}

function endUnlessLoaded() {
  if (!isLoaded) process.exit(0);
}

/**
 * Ends the process in place of Node.js, which would print every property of the error. A permanent listener
 * for 'uncaughtException' would not do: error trackers end the process only if they have the only one.
 *
 * @param {unknown} error
 */
function endUnlessHandled(error) {
  if (process.listenerCount('uncaughtException') > 0 || process.hasUncaughtExceptionCaptureCallback()) return;
  // The application's own monitors run first.
  process.once('uncaughtException', () => {
    console.error('disque-worker: uncaught', logText(error));
    process.exit(1);
  });
}

async function main() {
  process.on('uncaughtExceptionMonitor', endUnlessHandled);
  process.on('disconnect', () => {
    // No supervisor is left to end the group. This listener comes after those of the application.
    process.on('exit', killOwnGroup);
    endUnlessLoaded();
  });
  onOrder(({ type }) => type === 'stop' && endUnlessLoaded());
  setInterval(() => sendReport({ type: 'heartbeat' }), HEARTBEAT).unref();
  let hasSucceeded = false;
  try {
    const serve = await loadWorker();
    isLoaded = true;
    hasSucceeded = await serve(settings);
  } catch (error) {
    console.error('disque-worker:', error instanceof LoadError ? error.message : logText(error));
  }
  // This waits for the earlier reports too.
  await sendReport(hasSucceeded ? { type: 'stopped' } : { type: 'fail' });
  // Node.js would wait for an attached debugger to disconnect.
  releaseInspector();
  // Only this ends a handler that ignores its signal.
  process.exit(hasSucceeded ? 0 : 1);
}

main();
