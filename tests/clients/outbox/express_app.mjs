// A shop with an outbox. fastapi_app.py has the same routes and tasks, and shop.py starts both.

import { appendFileSync } from 'node:fs';
import { createRequire } from 'node:module';
import { setTimeout } from 'node:timers/promises';

const require = createRequire(`${process.env.DISQUE_NODE_PACKAGE}/`);
const { Outbox, Worker } = require('disque-client');
const { Pool } = require('pg');

// With a single connection, a sender that kept it while sending would block all transactions.
const pool = new Pool({ connectionString: process.env.DATABASE_URL, max: 1 });
export const worker = new Worker(process.env.NODES.split(','));
const outbox = process.env.WITHOUT_OUTBOX ? undefined : new Outbox(worker, pool, { poll: 50 });

const record = (file, line) => appendFileSync(`${process.env.SHOP}/${file}`, `${line}\n`);
worker.onStart(() => record('started', process.pid));
worker.onStop(() => pool.end());
worker.handle('idle', () => {});
const ship = worker.task('ship', ({ name }) => record('shipped', name));

/** Requests have the names and units of Python. */
function optionsOf(task, { max_len: maxLength, max_attempts: maxAttempts, after, ...options }) {
  for (const name of ['delay', 'lease', 'ttl', 'window', 'keep']) options[name] &&= 1000 * options[name];
  options.backoff &&= options.backoff.map((seconds) => 1000 * seconds);
  const batch = after && { after: after.map((id) => task.handle(id)), onlyIfSucceeded: true };
  return { ...options, ...batch, maxLength, maxAttempts };
}

if (process.argv[2] === 'serve') {
  const express = require('express');
  const app = express().use(express.json({ limit: '1mb' }));
  pool.on('error', console.error);
  app.post('/orders', async ({ body }, response) => {
    const client = await pool.connect();
    try {
      await client.query('BEGIN');
      for (const { queue, name, options } of body.calls) {
        const task = queue === 'ship' ? ship : worker.disque.task(queue);
        await client.query('INSERT INTO orders VALUES ($1)', [name]);
        await outbox.enqueue(client, task, { name }, optionsOf(task, options));
      }
      await setTimeout(1000 * body.hold);
      await client.query(body.end === 'commit' ? 'COMMIT' : 'ROLLBACK');
    } finally {
      client.release();
    }
    response.end();
  });
  app.post('/flush', async (_, response) => response.end(await outbox.flush()));
  app.post('/migrate', async (_, response) => {
    if (!process.env.MIGRATED)
      await pool.query(`${Outbox.schema}; CREATE TABLE IF NOT EXISTS orders (name text PRIMARY KEY)`);
    response.end();
  });
  app.listen(Number(process.argv[3]), '127.0.0.1');
}
