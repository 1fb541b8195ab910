// What disque-worker shares with the copy of this package that an application uses. In a bundle that is another copy, whose
// classes and private symbols differ, so these symbols are global.

'use strict';

/** Raise it with each change to the settings, orders and reports of a process, or to the lease keeper's table, that another copy would misread. Unknown orders are ignored. */
const PROTOCOL = 2;

/** A property of each `Worker`: its `protocol`, and `serve(settings)`, which runs it in this process. */
const SERVE = Symbol.for('disque-client.serve');
/** A global that is true while `disque-worker` loads the application, which must not run a worker itself. */
const IS_LOADING = Symbol.for('disque-client.isLoading');

/** The pipe on which the lease keeper's thread writes its reports, as lines of JSON. Only the main thread can send messages. */
const KEEPER_FD = 4;

/**
 * Resolves when the report has left the process, or the supervisor has gone.
 *
 * @param {import('./link.js').Report} report
 * @returns {Promise<unknown>}
 */
const sendReport = (report) => new Promise((resolve) => process.send?.({ disque: report }, resolve));

/** The application may exchange messages of its own with a process manager. @param {(order: import('./link.js').Order) => void} listener */
function onOrder(listener) {
  process.on(
    'message',
    (/** @type {{ disque?: import('./link.js').Order } | null} */ message) =>
      message?.disque && listener(message.disque),
  );
}

module.exports = { PROTOCOL, SERVE, IS_LOADING, KEEPER_FD, sendReport, onOrder };
