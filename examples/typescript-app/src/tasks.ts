// The tasks. The web server imports this file to enqueue them, and `disque-worker` to run them.

import { GiveUp, JobFailed, Worker } from 'disque-client';
import { z } from 'zod';

import * as archive from './archive.js';

const DAY = 86_400_000;

export const worker = new Worker(process.env.DISQUE_URL ?? 'localhost:7711', { concurrency: 8 });
worker.onStart(archive.open);

// A job with a field that this schema lacks is left to the next release.
export const invoiceSchema = z.object({
  customer: z.string().regex(/^[a-z0-9-]+$/),
  dueAt: z.date(),
  currency: z.string().default('EUR'),
  lines: z.array(z.number().int()),
});

/** Resolves to the total in cents. */
export const writeInvoice = worker.task(
  'write-invoice',
  async ({ customer, dueAt, currency, lines }, job) => {
    const total = lines.reduce((sum, cents) => sum + cents, 0);
    if (total < 0) throw new GiveUp(`${customer} needs a credit note`);
    job.progress(`saving ${lines.length} lines`);
    const day = dueAt.toISOString().slice(0, 10);
    await archive.save(`${customer}-${day}`, `${(total / 100).toFixed(2)} ${currency}, due on ${day}\n`, job.signal);
    return total;
  },
  // A long invoice gets more time.
  { schema: invoiceSchema, maxAttempts: 2, timeLimit: (job) => 1000 * Math.max(1, job.json().lines?.length ?? 0) },
);

/** The callback of a billing run. It runs when all of its invoices have ended. */
export const closeRun = worker.task('close-run', async (_: void, job) => {
  const summary = { written: 0, cents: 0, errors: [] as string[] };
  for (const { id } of job.batch) {
    try {
      summary.cents += await writeInvoice.handle(id).result();
      summary.written++;
    } catch (error) {
      if (!(error instanceof JobFailed)) throw error;
      summary.errors.push(error.error?.split('\n')[0] ?? error.reason);
    }
  }
  return summary;
});

export async function startRun(invoices: z.input<typeof invoiceSchema>[]) {
  return closeRun.enqueue(undefined, { after: await writeInvoice.enqueueMany(invoices), onlyIfSucceeded: false });
}

const purge = worker.task('purge', ({ days }: { days: number }) =>
  archive.deleteOlderThan(new Date(Date.now() - days * DAY)),
);
worker.schedule(purge, { cron: '0 3 * * *', tz: 'Europe/Berlin', data: { days: 3650 } });
