// The Node.js program of the table of behaviour. conftest.py describes it.

import { once } from 'node:events';
import { createInterface } from 'node:readline';

const { Disque, Worker } = await import(`${process.env.DISQUE_NODE_PACKAGE}/src/index.mjs`);

const PATIENCE = 60_000;
const WORDS = {
  ResultExpired: 'forgotten',
  Refused: 'refused',
  ReplyLost: 'lost',
  CommitUnconfirmed: 'unconfirmed',
  TimedOut: 'timeout',
  TypeError: 'invalid',
};

function translate({ max_attempts: maxAttempts, backoff, key, replace, ...durations } = {}) {
  const milliseconds = Object.entries(durations).map(([name, seconds]) => [name, 1000 * seconds]);
  const range = backoff?.map((seconds) => 1000 * seconds);
  return { maxAttempts, backoff: range, key, replace, ...Object.fromEntries(milliseconds) };
}

async function work(_, { url, queue, does, options }) {
  const worker = new Worker(url, { concurrency: 1, grace: does === 'outlast' ? 0 : PATIENCE });
  let attempt;
  const run = async ({ value }, job) => {
    attempt = job.attempt;
    worker.stop();
    if (does === 'fail') throw new Error('broken');
    if (does === 'outlast') await once(job.signal, 'abort');
    return value;
  };
  worker.task(queue, run, translate(options));
  await worker.on('error', () => {}).run();
  return attempt;
}

async function enqueue(disque, { queue, id, options }) {
  const task = disque.task(queue, { enqueueTimeout: PATIENCE });
  return { id: (await task.enqueue({ value: null }, { ...translate(options), after: id && [task.handle(id)] })).id };
}

async function prepared(disque, { queue, keep, steps }) {
  const transaction = async (id) => {
    for (const step of steps) await disque.command(...step.replace('$', id).split(' '));
    return 'committed';
  };
  return disque.prepared(queue, '', transaction, { prepared: 600_000, keep: 1000 * keep });
}

const handle = (disque, { queue, id }) => disque.task(queue).handle(id);
const summary = ({ state, attempt, error }) => [state, attempt, error];

const METHODS = {
  status: async (...call) => summary(await handle(...call).status()),
  result: (...call) => handle(...call).result({ timeout: PATIENCE }),
  cancel: (...call) => handle(...call).cancel(),
  progress: async (...call) => {
    const { batch } = await handle(...call).status();
    return batch && [batch.total, batch.open, batch.succeeded, batch.failed, batch.isPartial];
  },
  cancel_batch: (...call) => handle(...call).cancel({ batch: true }),
  enqueue_many: async (disque, { queue, keys }) => {
    const items = keys.map((value) => ({ value }));
    return (await disque.task(queue, { enqueueTimeout: PATIENCE }).enqueueMany(items, { keys })).map(({ id }) => id);
  },
  length: (disque, { queue }) => disque.length(queue),
  call: (disque, { queue, timeout }) => disque.call(queue, '', { timeout: 1000 * timeout }),
  enqueue,
  prepared,
  work,
};

async function answer(request) {
  const disque = new Disque(request.url);
  return METHODS[request.method](disque, request).finally(() => disque.close());
}

function describe({ name, code, error, message }) {
  if (name === 'JobFailed') return `failed: ${error ?? ''}`;
  return code === 'NOPERM' ? 'denied' : (WORDS[name] ?? message);
}

for await (const line of createInterface({ input: process.stdin }))
  console.log(JSON.stringify((await answer(JSON.parse(line)).catch(describe)) ?? null));
