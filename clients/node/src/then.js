// The successor of a job in a chain.

'use strict';

const { memberIds } = require('./after.js');
const { HAS_MEMBERS } = require('./internal.js');
const { ADD_OPTIONS, given, refuseUnknown } = require('./options.js');
const { tracing } = require('./tracing.js');
const { encodeBody, jobOptions, queueName } = require('./words.js');

/** The key of the trace context in which a successor was made. */
const TRACE = Symbol('trace');

class Then {
  /**
   * @param {string} queue
   * @param {unknown} body
   * @param {import('./index.d.ts').AddOptions & import('./index.d.ts').AfterOption & { result?: unknown }} [all]
   */
  constructor(queue, body, all) {
    refuseUnknown(all, [...ADD_OPTIONS, 'result']);
    const { result, ...options } = given(all);
    // A mistake is thrown in the handler, where it has a stack trace.
    jobOptions(given(options));
    this[HAS_MEMBERS] = memberIds(options.after).length > 0;
    this.queue = queueName(queue);
    this.body = encodeBody(body);
    this.result = result;
    this.options = options;
    this[TRACE] = tracing.tracer.current();
  }
}

module.exports = { TRACE, Then };
