// An application whose tasks end in every way.
//
//     node shop.cjs PRODUCER-PORT WORKER-PORT SCENARIO
//
// It enqueues the jobs of a scenario, prints the IDs that the scenario returns, and runs the tasks.

'use strict';

const { Disque, Snooze, Worker } = require('../../../clients/node/src/index.js');

const [producerPort, workerPort, scenario] = process.argv.slice(2);
const producer = new Disque(`127.0.0.1:${producerPort}`);
const worker = new Worker(`127.0.0.1:${workerPort}`, { renewInterval: 500 });
const served = {};

/** Declares a task at the worker, and returns the producer's side of it. */
function task(name, run, options) {
  served[name] = worker.task(name, run, options);
  return producer.task(name, options);
}

function fail({ error = 'the card was declined' }) {
  throw new RangeError(error);
}

function snooze() {
  throw new Snooze('not yet', { delay: 3_600_000 });
}

const once = { maxAttempts: 1 };
const mail = task('shop.mail', () => {});
const render = task('shop.render', () => new Promise(() => {}));
const charge = task('shop.charge', fail, once);
const refund = task('shop.refund', fail, { backoff: [3_600_000, 3_600_000] });
const poll = task('shop.poll', snooze);
const pull = task('pull', fail, { ...once, partitioned: true });
const push = task('push', () => {}, { ...once, partitioned: true });
const sync = task('sync', fail, { ...once, partitioned: true });
/** No worker runs this task. */
const archive = producer.task('shop.archive');

const after = (member) => ({ after: [member], onlyIfSucceeded: true });

const scenarios = {
  async states() {
    const cancelled = await archive.enqueue({});
    await cancelled.cancel();
    return {
      waiting: await archive.enqueue({}),
      prepared: await archive.enqueue({}, { prepared: 3_600_000 }),
      delayed: await archive.enqueue({}, { delay: 3_600_000 }),
      running: await render.enqueue({}),
      retrying: await refund.enqueue({}),
      snoozed: await poll.enqueue({}),
      succeeded: await mail.enqueue({}),
      failed: await charge.enqueue({}),
      expired: await archive.enqueue({}, { ttl: 1000 }),
      cancelled,
    };
  },
  failure: async () => ({ job: await charge.enqueue({}) }),
  running: async () => ({ job: await render.enqueue({}) }),
  delayed: async () => ({ job: await archive.enqueue({}, { delay: 3_600_000 }) }),
  unreplicated: async () => ({ job: await archive.enqueue({}, { replicate: 1 }) }),
  backlog: async () => void (await archive.enqueueMany(Array(300).fill({ text: 'x'.repeat(10_000) }))),
  async customers() {
    for (const partition of ['a', 'a', 'b', 'c', 'd', 'e'])
      await push.enqueue({}, { partition, ...after(await pull.enqueue({}, { partition })) });
    for (const partition of ['a', 'b', 'zürich.ch']) await sync.enqueue({}, { partition });
    await render.enqueue({});
  },
  async workflow() {
    const first = await charge.enqueue({});
    return { first, second: await mail.enqueue({}, after(first)) };
  },
  async overlap() {
    for (const name of ['bob', 'eve', 'joe', 'kim', 'ann'])
      await charge.enqueue({ error: `user ${name} has no account in rome` });
    for (const name of ['oslo', 'bern', 'riga', 'kyiv'])
      await charge.enqueue({ error: `user ann has no account in ${name}` });
  },
  periodic: async () => void worker.schedule(served['shop.render'], { name: 'berlin', cron: '@yearly', data: {} }),
};

async function main() {
  const jobs = Object.entries((await scenarios[scenario]()) ?? {});
  console.log('ready', JSON.stringify(Object.fromEntries(jobs.map(([name, { id }]) => [name, id]))));
  await worker.run();
}

main();
