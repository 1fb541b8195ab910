// For test_options.py: enqueues a task with each set of options from the standard input, directly and through the outbox.

import { createRequire } from 'node:module';
import { json } from 'node:stream/consumers';

const require = createRequire(`${process.env.DISQUE_NODE_PACKAGE}/`);
const { Outbox, Worker } = require('disque-client');
const { Pool } = require('pg');

const pool = new Pool({ connectionString: process.env.DATABASE_URL });
const worker = new Worker(process.env.NODES);
const outbox = new Outbox(worker, pool);
await pool.query(Outbox.schema);
process.removeAllListeners('warning');

const toMilliseconds = (value) => (typeof value === 'number' ? 1000 * value : (value?.map?.(toMilliseconds) ?? value));
const refusalOf = (call) => call.then(() => null, String);

const [direct, stored] = [[], []];
const client = await pool.connect();
await client.query('BEGIN');
for (const [n, given] of (await json(process.stdin)).entries()) {
  const { max_len: maxLength, max_attempts: maxAttempts, max_wait: maxWait, ...others } = given;
  const options = { ...others, maxLength, maxAttempts, maxWait };
  for (const name of ['delay', 'lease', 'ttl', 'window', 'keep', 'maxWait', 'at', 'backoff'])
    options[name] = toMilliseconds(options[name]);
  direct.push(await refusalOf(worker.disque.task(`direct${n}`).enqueue(1, options)));
  stored.push(await refusalOf(outbox.enqueue(client, worker.disque.task(`row${n}`), 1, options)));
}
await client.query('COMMIT');
client.release();
await outbox.flush();
const { rows } = await pool.query('SELECT job || error AS text FROM disque_outbox');
console.log(JSON.stringify([direct, stored, rows.map(({ text }) => text)]));
await Promise.all([pool.end(), worker.disque.close()]);
