// Runs a worker in a process of disque-worker.

'use strict';

const { DisqueError } = require('../errors.js');
const { logText } = require('../failure-text.js');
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
  const link = new SupervisorLink(settings, worker.disque);
  process.on('disconnect', () => worker.stop());
  onOrder((order) => {
    if (order.type === 'stop') worker.stop();
    link.receive(order);
  });
  worker.grace = settings.grace ?? worker.grace;
  worker.concurrency = settings.concurrency ?? worker.concurrency;
  worker.disque[CLUSTER].addSeeds(settings.known);
  try {
    await worker.run({ only: settings.only, exclude: settings.exclude, [SUPERVISOR]: link });
    return true;
  } catch (error) {
    // An error of a start hook needs its stack trace, also if it comes from this package.
    console.error('disque-worker:', error instanceof DisqueError && link.hasStarted ? error.message : logText(error));
    return false;
  } finally {
    link.flush();
  }
}

module.exports = { serve };
