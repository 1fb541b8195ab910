// Runs a worker in a process of disque-worker.

'use strict';

const { DisqueError } = require('../errors.js');
const { CLUSTER, SUPERVISOR } = require('../internal.js');
const { SupervisorLink } = require('./link.js');
const { onOrder } = require('./protocol.js');

/**
 * Resolves to whether the worker has stopped without an error.
 *
 * @param {import('../worker.js').Worker} worker
 * @param {import('./worker-process.js').ProcessSettings} settings
 */
async function serve(worker, settings) {
  const link = new SupervisorLink(settings);
  process.on('disconnect', () => worker.stop());
  onOrder((order) => (order.type === 'stop' ? worker.stop() : link.receive(order)));
  worker.concurrency = settings.concurrency ?? worker.concurrency;
  worker.disque[CLUSTER].addSeeds(settings.known);
  try {
    await worker.run({ only: settings.only, exclude: settings.exclude, [SUPERVISOR]: link });
    return true;
  } catch (error) {
    console.error('disque-worker:', error instanceof DisqueError ? error.message : error);
    return false;
  }
}

module.exports = { serve };
