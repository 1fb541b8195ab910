// The application before it had currencies and billing runs, for the drill of a rolling deploy.

import { appendFileSync, existsSync } from 'node:fs';
import { setTimeout as sleep } from 'node:timers/promises';

import { Worker } from 'disque-client';
import { z } from 'zod';

export const worker = new Worker(process.env.DISQUE_URL, { grace: 100 });

const schema = z.strictObject({ customer: z.string(), dueAt: z.date(), lines: z.array(z.number()) });

// It holds its jobs, so that the deploy interrupts them.
worker.task(
  'write-invoice',
  async () => {
    appendFileSync('waiting', `${process.pid}\n`);
    while (!existsSync('proceed')) await sleep(20);
  },
  { schema },
);
