// Shares SIGTERM and SIGINT between workers and the application that runs them, such as a web server.
//
// A listener turns off Node's default, which is to end the process. So if the application has none of its own and goes on
// serving after its workers have stopped, the signal is raised again.

'use strict';

const { constants } = require('node:os');

/** @type {NodeJS.Signals[]} */
const SIGNALS = ['SIGTERM', 'SIGINT'];
/** How long the application gets to close its servers, after its workers have stopped. */
const LINGER = 3000;
/** A SIGINT that comes sooner after the first signal is a copy, forwarded by a parent process such as npm. */
const DUPLICATE_SIGNAL = 1000;

/** @type {Set<(name: string) => void>} */
const listeners = new Set();
/** @type {NodeJS.Signals | undefined} A signal that only workers have heard. */
let unhandled;

/** @param {NodeJS.Signals} name */
function dispatch(name) {
  if (process.listenerCount(name) === 1) unhandled ??= name;
  for (const listener of listeners) listener(name);
}

/**
 * @param {(name: string) => void} listener
 * @returns {() => void} To be called when the worker has stopped.
 */
function onStopSignal(listener) {
  // It goes first, because a listener that was added with `once` is gone after its turn.
  if (listeners.size === 0) SIGNALS.forEach((name) => process.prependListener(name, dispatch));
  listeners.add(listener);
  return () => {
    listeners.delete(listener);
    if (listeners.size > 0) return;
    SIGNALS.forEach((name) => process.off(name, dispatch));
    if (unhandled) setTimeout(endIfServing, LINGER, unhandled).unref();
    unhandled = undefined;
  };
}

/** A program that only cleans up is left to finish. @param {NodeJS.Signals} name */
function endIfServing(name) {
  if (process.listenerCount(name) > 0 || !isServing()) return;
  process.kill(process.pid, name);
  // The first process of a container ignores it.
  process.exit(128 + constants.signals[name]);
}

function isServing() {
  // The public list does not tell a server on a Unix socket from a pipe, and lacks those of node:cluster.
  const handles =
    /** @type {{ _getActiveHandles?: () => { listening?: boolean }[] }} */ (process)._getActiveHandles?.() ?? [];
  const isClusterWorker = require('node:cluster').isWorker;
  return (
    process.getActiveResourcesInfo().includes('TCPServerWrap') ||
    handles.some(({ listening }) => listening) ||
    isClusterWorker
  );
}

module.exports = { DUPLICATE_SIGNAL, onStopSignal };
