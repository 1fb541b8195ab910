// Where clients and workers report spans. `enable` of opentelemetry.js replaces the tracer, which does nothing.

'use strict';

/**
 * @typedef {Record<string, string> | undefined} Attributes
 * @typedef {object} Tracer
 * @property {() => unknown} current The trace context, as a `parent` for a later `send`.
 * @property {<T>(about: Sending, send: (attributes: Attributes) => Promise<T>) => Promise<T>} send
 * @property {<T>(job: import('./index.d.ts').Job, run: () => Promise<T>, chunk?: import('./index.d.ts').Job[]) => Promise<T>} process
 * @typedef {{ queue: string, attributes?: Attributes, count?: number, parent?: unknown }} Sending
 */

/** @type {Tracer} */
const NO_TRACER = {
  current: () => undefined,
  send: ({ attributes }, send) => send(attributes),
  process: (_, run) => run(),
};

const tracing = { tracer: NO_TRACER };

module.exports = { NO_TRACER, tracing };
