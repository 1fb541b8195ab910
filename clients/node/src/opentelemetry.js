// OpenTelemetry spans for adding and processing jobs, by the semantic conventions for messaging.

'use strict';

const {
  ROOT_CONTEXT,
  SpanKind,
  SpanStatusCode,
  context,
  isSpanContextValid,
  propagation,
  trace,
} = require('@opentelemetry/api');

const { TryAgain } = require('./errors.js');
const { declaredTaskOf, keyOf } = require('./tasks/partitions.js');
const { NO_TRACER, tracing } = require('./tracing.js');

/**
 * @typedef {import('@opentelemetry/api').Context} Context
 * @typedef {import('@opentelemetry/api').Span} Span
 */

/** The server's limits for the attributes of a job. */
const MAX_ATTRIBUTES = 16;
const MAX_ATTRIBUTE_BYTES = 4096;

/** @type {typeof import('./opentelemetry.d.ts').enable} */
function enable(provider) {
  const tracer = (provider ?? trace).getTracer('disque');

  /**
   * @template T
   * @param {{ operation: string, queue: string, parent: Context } & import('@opentelemetry/api').SpanOptions} about
   * @param {(span: Span, active: Context) => Promise<T>} run
   */
  async function inSpan({ operation, queue, parent, ...options }, run) {
    // Backends group spans by name, so that must not have a value for each customer.
    const task = declaredTaskOf(queue);
    const attributes = {
      'messaging.system': 'disque',
      'messaging.operation.name': operation,
      'messaging.operation.type': operation,
      'messaging.destination.name': queue,
      ...(task && { 'messaging.destination.partition.id': keyOf(task, queue) }),
      ...options.attributes,
    };
    const span = tracer.startSpan(`${operation} ${task ?? queue}`, { ...options, attributes }, parent);
    try {
      return await run(span, trace.setSpan(parent, span));
    } catch (error) {
      if (!(error instanceof TryAgain)) recordFailure(span, error);
      throw error;
    } finally {
      span.end();
    }
  }

  tracing.tracer = {
    current: () => context.active(),
    send({ queue, attributes, count, parent = context.active() }, send) {
      const given = Object.fromEntries(Object.entries(attributes ?? {}).filter(([, value]) => value != null));
      // A context that the application has put into the job stays as it is.
      const links = linksTo(propagation.extract(ROOT_CONTEXT, given));
      const kind = links.length > 0 ? SpanKind.CLIENT : SpanKind.PRODUCER;
      const about = { kind, links, attributes: { 'messaging.batch.message_count': count } };
      return inSpan(
        { operation: 'send', queue, parent: /** @type {Context} */ (parent), ...about },
        async (span, active) => {
          /** @type {Record<string, string>} */
          const injected = {};
          if (links.length === 0) propagation.inject(active, injected);
          const id = await send(merge(given, injected));
          if (typeof id === 'string') span.setAttribute('messaging.message.id', id);
          return id;
        },
      );
    },
    process(job, run, chunk) {
      const about = { kind: SpanKind.CONSUMER, ...(chunk ? describeChunk(chunk) : describeJob(job)) };
      return inSpan({ operation: 'process', queue: job.queue, ...about }, (_, active) => context.with(active, run));
    },
  };
}

function disable() {
  tracing.tracer = NO_TRACER;
}

/** @param {import('./index.d.ts').Job} job */
function describeJob({ id, failures = 0, attributes }) {
  const parent = propagation.extract(ROOT_CONTEXT, attributes);
  return {
    parent,
    links: linksTo(parent),
    attributes: { 'messaging.message.id': id, 'messaging.disque.attempt': failures + 1 },
  };
}

/** A chunk has jobs of many traces, so its span begins one of its own. @param {import('./index.d.ts').Job[]} jobs */
function describeChunk(jobs) {
  const links = jobs.flatMap((job) =>
    describeJob(job).links.map((link) => ({ ...link, attributes: { 'messaging.message.id': job.id } })),
  );
  return { parent: ROOT_CONTEXT, links, attributes: { 'messaging.batch.message_count': jobs.length } };
}

/**
 * @param {Span} span
 * @param {any} error Handlers can throw any value.
 */
function recordFailure(span, error) {
  span.setAttribute('error.type', error?.constructor?.name ?? '_OTHER');
  if (typeof error?.message === 'string') span.recordException(error);
  span.setStatus({ code: SpanStatusCode.ERROR, message: error?.message });
}

/** @param {Context} creation */
function linksTo(creation) {
  const linked = trace.getSpanContext(creation);
  return linked && isSpanContextValid(linked) ? [{ context: linked }] : [];
}

/**
 * Tracing must not make the server refuse a job, so what does not fit is left out.
 *
 * @param {Record<string, string>} given
 * @param {Record<string, string>} injected
 */
function merge(given, injected) {
  let merged = given;
  for (const name of new Set(['traceparent', ...Object.keys(injected)])) {
    if (name in given || !(name in injected)) continue;
    const entries = Object.entries({ ...merged, [name]: injected[name] });
    const bytes = entries.flat().reduce((sum, text) => sum + Buffer.byteLength(String(text)) + 4, 0);
    if (entries.length <= MAX_ATTRIBUTES && bytes <= MAX_ATTRIBUTE_BYTES) merged = Object.fromEntries(entries);
  }
  return merged;
}

module.exports = { enable, disable };
