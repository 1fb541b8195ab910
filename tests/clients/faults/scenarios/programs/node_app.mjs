// The application of the kind `node`. With the argument `produce`, it is its producer.

import dns from 'node:dns';
import { createInterface } from 'node:readline';

import { Permanent, Transient, perform, report } from './steps.mjs';

const { Worker } = await import(`${process.env.DISQUE_NODE_PACKAGE}/src/index.mjs`);
const app = JSON.parse(process.env.SCENARIO_APP);

const milliseconds = (seconds) => 1000 * seconds;
if (app.dns_delay) {
  const { lookup } = dns;
  dns.lookup = (_host, ...rest) => setTimeout(lookup, milliseconds(app.dns_delay), '127.0.0.1', ...rest);
}
const errors = (name) => [{ Permanent, Transient }[name]];
/** For each option of the contract, its name here and the conversion of its value. */
const OPTIONS = {
  backoff: ['backoff', (seconds) => [seconds, seconds].map(milliseconds)],
  concurrency: ['concurrency', Number],
  enqueue_timeout: ['enqueueTimeout', milliseconds],
  give_up_on: ['giveUpOn', errors],
  grace: ['grace', milliseconds],
  lease: ['lease', milliseconds],
  max_attempts: ['maxAttempts', Number],
  partitioned: ['partitioned', Boolean],
  queue_prefix: ['queuePrefix', String],
  retry_on: ['retryOn', errors],
  slots: ['concurrency', Number],
  time_limit: ['timeLimit', milliseconds],
  ttl: ['ttl', milliseconds],
};

function convert(options) {
  const given = Object.entries(options).filter(([, value]) => value !== undefined);
  return Object.fromEntries(given.map(([name, value]) => [OPTIONS[name][0], OPTIONS[name][1](value)]));
}

const order = (name, steps) => ({ name, steps, ...(app.has_new_field && { added: 'new' }) });
// Like an object schema of Zod or Valibot, this one drops the fields that it does not know.
const parse = (data) => ({
  value: { name: data.name, steps: data.steps, ...(app.has_new_field && { added: data.added }) },
});
const validate = (data) =>
  typeof data.steps === 'string' ? parse(data) : { issues: [{ message: 'expected a string', path: ['steps'] }] };
const schema = { '~standard': { version: 1, vendor: 'scenarios', validate } };

async function run({ name, steps, added }, job) {
  report('started', name, job.id);
  await perform(name, steps, job.signal);
  report('done', name, added);
}

export const worker = new Worker(
  app.url,
  convert({ slots: app.slots, grace: app.grace, queue_prefix: app.queue_prefix }),
);
const onFinalFailure = app.has_final_hook && (({ name }) => report('final', name));
const tasks = {};
for (const [name, options] of Object.entries(app.tasks)) {
  tasks[name] = worker.task(name, run, {
    ...convert({ ...options, enqueue_timeout: app.enqueue_timeout }),
    schema,
    onFinalFailure,
  });
}
for (const { task, name, every, steps } of app.schedules ?? []) {
  worker.schedule(tasks[task], { name, every: milliseconds(every), data: order(name, steps) });
}
worker.onStart(async () => {
  report('starting', 'worker');
  await perform('worker', app.on_start ?? 'ok');
  report('ready', 'worker');
});
worker.around(async (job, next) => {
  try {
    return await next();
  } catch (error) {
    report('error', job.id, error.constructor.name);
    throw error;
  }
});

const COMMANDS = {
  ping: () => 'pong',
  enqueue: async (task, ...words) => (await tasks[task].enqueue(order(...words))).id,
  enqueue_at_once: async (count, ...words) =>
    (await Promise.all(Array.from({ length: count }, () => COMMANDS.enqueue(...words)))).length,
  async enqueue_and_block(iterations, seconds, ...words) {
    const adding = COMMANDS.enqueue(...words);
    for (let left = iterations; left > 0; left--) await new Promise(setImmediate);
    await perform('producer', `block:${seconds}`);
    return adding;
  },
  await_result: (task, id, seconds) => tasks[task].handle(id).result({ timeout: milliseconds(seconds) }),
  prepare: async (task, ...words) => (await tasks[task].enqueue(order(...words), { prepared: 600_000 })).id,
  async debounce(seconds, task, ...words) {
    const options = { key: 'k', rerun: true, replace: true, delay: milliseconds(seconds) };
    return (await tasks[task].enqueue(order(...words), options)).id;
  },
  cancel: async (task, id) => Number(await tasks[task].handle(id).cancel()),
  discard: async (task, id) => Number(await tasks[task].handle(id).cancel({ discard: true })),
  status: async (task, id) => (await tasks[task].handle(id).status()).state,
};

if (process.argv[2] === 'produce') {
  for await (const line of createInterface({ input: process.stdin })) {
    const [command, ...words] = line.split(' ');
    try {
      console.log('ok', await COMMANDS[command](...words));
    } catch (error) {
      console.log('error', JSON.stringify(String(error)));
    }
  }
  worker.disque.close();
}
