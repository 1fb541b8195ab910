// Adds a job for each address on standard input.
import { randomUUID } from 'node:crypto';
import { createInterface } from 'node:readline';
import { call, close } from './connection.mjs';

for await (const to of createInterface({ input: process.stdin })) {
  // The key names this one enqueue, so a resend adds no second job. The window keeps it after the job has finished.
  const id = await call('ADDJOB', 'emails', JSON.stringify({ to }), 2000, 'DEDUP', randomUUID(), 'WINDOW', '2m');
  console.log('added', id, 'for', to);
}
close();
