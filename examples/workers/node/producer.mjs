// Adds a job for each address on standard input.
import { randomUUID } from 'node:crypto';
import { createInterface } from 'node:readline';
import { call, close } from './connection.mjs';

for await (const to of createInterface({ input: process.stdin })) {
  // For two minutes, a resend with the same token returns the first job's ID, and adds no second job.
  const id = await call('ADDJOB', 'emails', JSON.stringify({ to }), 2000, 'ONCE', randomUUID());
  console.log('added', id, 'for', to);
}
close();
