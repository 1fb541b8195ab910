// check.mjs compiles this as CommonJS and as ESM; nothing runs it.

import { Disque, type Job, Then, Worker } from 'disque-client';
import { capture, startServer } from 'disque-client/testing';

export async function main() {
  const worker = new Worker((await startServer()).address);
  const send = worker.task('send', async (mail: { to: string }) => ({ at: new Date(), size: mail.to.length }));
  const sent: { at: string; size: number } = await (await send.enqueue({ to: 'alice' }, { delay: 1 })).result();
  // @ts-expect-error The data has another type.
  await send.enqueue({ to: 1 });
  // @ts-expect-error There is no such option.
  await send.enqueue({ to: 'alice' }, { attempts: 3 });
  const pay = worker.task('pay', (order: number) => send.successor({ to: String(order) }));
  const paid: null = await (await pay.enqueue(1)).result();
  await worker.task('tick', () => {}).enqueue();

  worker.handle<{ n: number }>('typed', (job) => new Then('next', job.json(), { result: job.json().n }));
  // @ts-expect-error The body has no such property.
  worker.handle<{ n: number }>('wrong', (job) => job.json().m);
  worker.handle('untyped', (job) => job.json().anything);
  const disque = new Disque();
  const jobs: Job<string[]>[] = await disque.fetch<string[]>('q');
  const sum: number | undefined = await disque.call<number>('sums', [1, 2], { json: true });
  const bytes: Buffer | undefined = await disque.call('sums', [1, 2], { timeout: 1 });
  const length: number = await (await disque.task<string, number>('length').enqueue('x')).result();
  const mails: { to: string }[] = capture({ worker }).dataOf(send);
  const { state } = await send.handle('id').status();
  return [mails, state, sent, paid, jobs, sum, bytes, length];
}
