// Adds a job for each address on standard input.
import { createInterface } from 'node:readline';
import { call, close } from './connection.mjs';

for await (const to of createInterface({ input: process.stdin })) {
  // The key makes a resend return the first job's ID. The window keeps the key after that job has finished.
  const id = await call('ADDJOB', 'emails', JSON.stringify({ to }), 2000, 'DEDUP', `welcome:${to}`, 'WINDOW', '2m');
  console.log('added', id, 'for', to);
}
close();
