// The Node.js application that is measured, with the outbox and with pg-boss. It prints JSON.

'use strict';

const { createRequire } = require('node:module');
const { setTimeout } = require('node:timers/promises');

const { Outbox, Worker } = require('disque-client');

// Only the measurement installs these, so the type check must not look for them.
const [{ Pool }, { PgBoss }] = ['pg', 'pg-boss'].map(createRequire(__filename));
const [action, queue, count] = process.argv.slice(2);
const numbers = [...Array(Number(count)).keys()];

/** @param {{ number: number }} data */
const record = ({ number }) => console.log(`[${number}, ${Date.now() / 1000}]`);

const pool = new Pool({ connectionString: process.env.DATABASE_URL });
const worker = new Worker(process.env.NODES?.split(','));
const [outbox, task] = [new Outbox(worker, pool), worker.task('record', record)];
const peer = new PgBoss(process.env.DATABASE_URL);

/** @type {(queue: string, numbers: number[], group?: string) => Promise<void>} */
async function transact(queue, numbers, group) {
  const client = await pool.connect();
  await client.query('BEGIN');
  await client.query('INSERT INTO orders DEFAULT VALUES');
  for (const number of numbers) {
    if (queue === 'outbox') await outbox.enqueue(client, task, { number }, { group });
    if (queue === 'peer') await peer.send('record', { number }, { db: { executeSql: client.query.bind(client) } });
  }
  await client.query('COMMIT');
  client.release();
}

/** @param {() => Promise<void>} run */
async function secondsOf(run) {
  const began = performance.now();
  await run();
  return (performance.now() - began) / 1000;
}

/** @type {Record<string, () => Promise<unknown>>} */
const actions = {
  async migrate() {
    await pool.query(Outbox.schema);
    await peer.start();
    await peer.createQueue('record');
  },
  async fill() {
    if (queue === 'peer') await peer.start();
    await transact(queue, numbers);
  },
  'fill-group': () => transact(queue, numbers, 'group'),
  async trickle() {
    if (queue === 'peer') await peer.start();
    const commits = [];
    for (const number of numbers) {
      await setTimeout(50 + 200 * Math.random());
      await transact(queue, [number]);
      commits.push(Date.now() / 1000);
    }
    return commits;
  },
  async time() {
    await peer.start();
    /** @type {Record<string, number[]>} */
    const times = { none: [], outbox: [], peer: [] };
    for (const number of numbers)
      for (const each in times) times[each].push(await secondsOf(() => transact(each, [number])));
    return times;
  },
  flush: () => secondsOf(() => outbox.flush()),
  async work() {
    record({ number: -1 });
    if (queue === 'outbox') return worker.run();
    await peer.start();
    /** @param {{ data: { number: number } }[]} jobs */
    const run = async (jobs) => jobs.forEach(({ data }) => record(data));
    for (let n = 0; n < 10; n++) await peer.work('record', { batchSize: 200, pollingIntervalSeconds: 0.5 }, run);
    return new Promise(() => {});
  },
};

actions[action]().then((result) => process.stdout.write(JSON.stringify(result ?? null), () => process.exit()));
