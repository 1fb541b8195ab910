// The same as traced.py, for Node.js.

import { createRequire } from 'node:module';

const require = createRequire(`${process.env.DISQUE_NODE_PACKAGE}/`);
const { trace } = require('@opentelemetry/api');
const { NodeTracerProvider } = require('@opentelemetry/sdk-trace-node');
const { Worker } = require('disque-client');

const [role, url] = process.argv.slice(2);
new NodeTracerProvider().register();
require('disque-client/opentelemetry').enable();
const worker = new Worker(url);
const traced = worker.task('traced', (_, job) => [job.attributes.region, trace.getActiveSpan().spanContext().traceId]);

if (role === 'work') {
  await worker.run();
} else {
  await traced.enqueue({}, { attributes: { region: 'süd' } });
  worker.disque.close();
}
