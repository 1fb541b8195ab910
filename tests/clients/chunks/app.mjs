// The application of test_chunks.py, like app.py. As a program, it enqueues one row through the outbox.

import { appendFileSync } from 'node:fs';

import { Outbox, Worker } from 'disque-client';
import pg from 'pg';

export const worker = new Worker(process.env.NODES, { grace: 5000 });
const pool = new pg.Pool({ connectionString: process.env.DATABASE_URL });
const INSERT = 'INSERT INTO docs SELECT * FROM unnest($1::int[], $2::text[]) ON CONFLICT DO NOTHING';
const note = (...words) => appendFileSync('notes', `${words.join(' ')}\n`);

const columns = (docs) => [docs.map(({ id }) => id), docs.map(({ text }) => text)];
const insert = worker.task('insert', async (docs) => void (await pool.query(INSERT, columns(docs))), {
  chunk: 100,
  lease: 10_000,
});

async function trouble(docs, jobs) {
  note('call', docs.length);
  const texts = docs.map(({ text }) => text);
  if (texts.includes('crash') || (texts.includes('crash once') && docs.length === 32)) process.exit(1);
  if (texts.includes('block') && docs.length > 1) Atomics.wait(new Int32Array(new SharedArrayBuffer(4)), 0, 0);
  if (texts.includes('hang') && docs.length > 1) await new Promise(() => {});
  return jobs.map(({ failures }) => failures);
}

const onFinalFailure = ({ id }) => note('final', id);
worker.task('crashes', trouble, { chunk: 32, chunkWait: 1000, onFinalFailure });
worker.task('limited', trouble, { chunk: 3, timeLimit: 1000, chunkWait: 600_000, onFinalFailure });

if (process.argv[2] === 'outbox') {
  const outbox = new Outbox(worker, pool);
  await pool.query(Outbox.schema);
  const client = await pool.connect();
  await client.query('BEGIN');
  await outbox.enqueue(client, insert, { id: 7, text: 'sent' });
  await client.query('COMMIT');
  await outbox.flush();
  process.exit();
}
