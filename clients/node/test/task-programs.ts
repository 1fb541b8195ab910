// Uses of the declarations of tasks. task-types.test.js compiles this file; nothing runs it.

import { mock } from 'node:test';

import { Pool } from 'pg';
import { z } from 'zod';

import {
  Disque,
  type Job,
  Outbox,
  type ResultOf,
  type RunningJob,
  type RunOptions,
  type Task,
  type TaskHandle,
  type TaskOptions,
  Worker,
} from '../src/index.js';

const worker = new Worker();

// Without a schema, data that contains a Date cannot be enqueued.
// @ts-expect-error It would arrive as a string.
worker.task('a', (data: { at: Date }) => data.at.getTime()).enqueue({ at: new Date() });
// @ts-expect-error It would arrive as a string.
worker.task('b', (data: { list?: { at: Date | null }[] }, job) => [data, job.id]).enqueue({});
// @ts-expect-error It would arrive as a string.
worker.task('c', (data: { at: Date | string; until: Date | number }) => data).enqueue({ at: '', until: 1 });

// It can if the function takes a string there too, or if the function is elsewhere: that may have a schema, or be Python's.
await worker
  .task('d', (data: { at: Date | string; list?: (Date | string | null)[] }) => new Date(data.at))
  .enqueue({ at: new Date() });
await worker.task('e', (data: { at: Date } | { at: string }) => new Date(data.at)).enqueue({ at: new Date() });
type Nested = Date | string | Nested[] | { [key: string]: Nested };
await worker.task('f', (data: Nested) => typeof data).enqueue([new Date()]);
interface Dated {
  readonly at: Date | string;
  note?: unknown;
  next?: Dated;
  pair: readonly [Date | string, number];
}
await worker.task('g', (data: Dated) => typeof data).enqueue({ at: new Date(), pair: ['', 1] });
await new Disque().task<Date>('h').enqueue(new Date());

// With a schema, it arrives as a Date.
const schema = z.object({ at: z.date(), copies: z.number().default(1) });
const remind = worker.task('remind', ({ at, copies }, job) => at.getTime() + copies + job.json().at.length, {
  schema,
  maxAttempts: 3,
});
export const time: number = await (await remind.enqueue({ at: new Date() })).result();
// @ts-expect-error The schema wants a Date.
await remind.enqueue({ at: 'today' });
await new Disque().task('remind', { schema }).enqueue({ at: new Date() });

worker.task('limited', () => {}, { concurrency: 2, retryOn: [RangeError, TypeError], giveUpOn: SyntaxError });
// @ts-expect-error Only the task has that option.
await remind.enqueue({ at: new Date() }, { concurrency: 2 });

const report = worker.task('report', (_: void, job) => job.batch.length);
await report.enqueue(undefined, { after: await remind.enqueueMany([{ at: new Date() }]) });
await report.enqueue(undefined, { after: [], onlyIfSucceeded: true });
// @ts-expect-error A task waits for handles, and a plain job for IDs.
await report.enqueue(undefined, { after: [await worker.disque.add('q', 'x', { after: ['an ID'] })] });
export const progress: string | null = (await remind.handle('id').status()).progress;
const { why, batch } = await report.handle('id').status();
export const facts: [(Date | null)?, number?, number?] = [why?.until, batch?.cancelled, batch?.descendants.open];
for await (const { handle } of report.handle('id').members({ state: 'failed' })) await handle.result();
// @ts-expect-error A member has no such state.
report.handle('id').members({ state: 'dead' });
await report.enqueue(undefined, { key: 'k', delay: 1000, replace: true, maxWait: 5000 });

worker.schedule(report, { cron: '@daily' }).schedule(remind, { every: 1000, data: { at: new Date() } });
// @ts-expect-error The task needs data.
worker.schedule(remind, { every: 1000 });
// @ts-expect-error The data has another type.
worker.schedule(remind, { every: 1000, data: { at: 1 } });

// What compiled against 0.5.8 still does: generic wrappers, recursive and loose data, test doubles and subclasses.
export function define<Data>(
  queue: string,
  run: (data: Data, job: RunningJob<Data>) => number,
  options?: TaskOptions,
): Task<Data, number> {
  return worker.task(queue, run, options);
}
export async function send<Data>(queue: string, data: Data): Promise<TaskHandle<string>> {
  return new Disque().task<Data, string>(queue).enqueue(data);
}
type Tree = string | Tree[] | { [key: string]: Tree };
await worker.task('tree', (tree: Tree) => typeof tree).enqueue({ a: ['b'] });
await worker.task('loose', (data: Record<string, unknown>) => data).enqueue({ a: 1 });
await worker.task('parsed', (data: ReturnType<typeof JSON.parse>) => data).enqueue(1);
export const literal: { state: 'ok' } = await (
  await worker.task<number, { state: 'ok' }>('literal', () => ({ state: 'ok' }), {}).enqueue(1)
).result();
await worker.task<number>('explicit', (number, job: Job) => void [number.toFixed(), job], { lease: null }).enqueue(1);
const handle: TaskHandle<number> = { id: 'D-1', result: async () => 1, cancel: async () => true };
export const double: Task<string, number> = {
  queue: 'q',
  enqueue: async () => handle,
  handle: () => handle,
  successor: () => report.successor(),
};
export class LoggingWorker extends Worker {
  override task<Data = void, Result = void>(
    queue: string,
    run: (data: Data, job: RunningJob<Data>) => Result,
    options?: TaskOptions,
  ) {
    return super.task(queue, run, options);
  }
}
export class PlainWorker extends Worker {
  override task<Data = void, Result = void>(
    queue: string,
    run: (data: Data, job: RunningJob<Data>) => Result,
    options?: TaskOptions,
  ): Task<Data, ResultOf<Awaited<Result>>> {
    return super.task(queue, run, options);
  }
}
export class QuietWorker extends Worker {
  override stop(): void {
    super.stop();
  }
}
export const stopped: Promise<void> = worker.stop();
export const stop = (): void => worker.stop();
export const stopLater = async (): Promise<void> => worker.stop();
export const stopAndCount: Promise<number> = worker.stop().then(() => 1);
worker.stop = () => {};
mock.method(worker, 'stop', () => {});
export class PlainClient extends Disque {
  override task<Data = unknown, Result = unknown>(queue: string, options?: TaskOptions): Task<Data, Result> {
    return super.task<Data, Result>(queue, options);
  }
}
const count = worker.task('count', (text: string) => text.length);
count.enqueue = async (text) => ({ ...handle, id: text.trim() });
count.handle = () => handle;
mock.method(count, 'enqueue', async () => handle).mock.mockImplementation(async () => handle);
// Jest and Vitest take the type of a mocked value from ReturnType.
export const resolved: Awaited<ReturnType<typeof count.enqueue>> = handle;
export const partial: Pick<typeof count, 'enqueue'> = { enqueue: async () => handle };
// Real handles keep their types.
export const state: string = (await (await count.enqueue('text')).status()).state;
// @ts-expect-error The result is a number.
export const text: string = await (await count.enqueue('text')).result();
// @ts-expect-error A double must have the right result too.
count.enqueue = async () => ({ ...handle, result: async () => 'text' });

// The hook for the final failure gets the function's data, and shared options do not change a task's type.
const charge = worker.task('charge', (data: { order: number }) => data.order, {
  onFinalFailure: ({ order }, error, job) => [order.toFixed(), error, job.id],
});
await charge.enqueue({ order: 1 }, { key: 'order-1', rerun: true });
worker.task('dated', ({ at }) => at, {
  schema: z.object({ at: z.date() }),
  onFinalFailure: ({ at }) => at.getTime(),
});
// @ts-expect-error The data is no text.
worker.task('wrong', (data: number) => data, { onFinalFailure: (data: string) => data });
const shared: RunOptions = { concurrency: 1 };
await worker.task('shared', () => {}, shared).enqueue();

export async function outboxes(pool: Pool) {
  const [outbox, client] = [new Outbox(worker, pool, { poll: 100 }), await pool.connect()];
  const ship = worker.task('ship', (data: { order: number }) => data.order);
  const remind = worker.task('remind', () => {}, { schema: z.object({ at: z.date() }) });
  const tick = worker.task('tick', () => {});
  await outbox.enqueue(client, ship, { order: 17 }, { delay: 1, after: [ship.handle('id')] });
  await pool.query(Outbox.schemaIn('jobs'));
  await new Outbox(worker, pool, { schema: 'jobs' }).flush();
  await outbox.enqueue(client, remind, { at: new Date() });
  await outbox.enqueue({ sql: (parts, ...values) => client.query(parts.join('?'), values) }, tick);
  // @ts-expect-error The data has another type.
  await outbox.enqueue(client, ship, { order: '17' });
  // @ts-expect-error The data is missing.
  await outbox.enqueue(client, ship);
  // @ts-expect-error A pool has no transaction.
  await outbox.enqueue(pool, ship, { order: 17 });
  // @ts-expect-error The outbox has no such option.
  await outbox.enqueue(client, ship, { order: 17 }, { prepared: 1 });
}

export async function cancelling(real: import('../src/index.js').JobHandle): Promise<boolean> {
  const double: typeof real = { ...real, cancel: async () => false };
  // @ts-expect-error A double says whether it has cancelled, too.
  void ({ ...real, cancel: async () => {} } satisfies typeof real);
  return (await real.cancel({ discard: true })) || double.cancel();
}

// Only a partitioned task names its queues, with or without a schema or its code.
const sync = worker.task('sync', (data: { id: number }, job) => job.partition ?? data.id, { partitioned: true });
const checked = worker.task('checked', ({ at }) => at.getTime(), {
  partitioned: true,
  schema: z.object({ at: z.date() }),
});
export const queues: string[] = [sync, checked, new Disque().task('far', { partitioned: true })].map((task) =>
  task.queueOf(17),
);
export const checkedTime: number = await (await checked.enqueue({ at: new Date() }, { partition: 'acme' })).result();
// @ts-expect-error A key is text or an integer.
await sync.enqueue({ id: 1 }, { partition: null });
// @ts-expect-error It is not partitioned.
worker.task('whole', () => {}).queueOf('acme');

// Options of type `any` do not make a task partitioned.
const parsed = JSON.parse('{}');
export let inferred = worker.task('inferred', (n: number) => n, parsed);
inferred = worker.task('plain', () => 1, { schema: z.unknown() });
export let named = worker.task<number, number>('named', (n) => n, parsed);
named = worker.task('plain', (n: number) => n);
export let remote = new Disque().task<number, number>('remote', parsed);
remote = new Disque().task<number, number>('plain');

// A task with chunks is enqueued with one item, and each handle has one result.
type Same<A, B> = (<T>() => T extends A ? 1 : 2) extends <T>() => T extends B ? 1 : 2 ? true : false;
type Doc = { id: number };
const index = worker.task(
  'index',
  async (docs: Doc[], jobs) => docs.map(({ id }, at) => (id ? jobs[at].id : new Error())),
  { chunk: 100, chunkWait: 200 },
);
const insert = worker.task('insert', (docs: Doc[]) => void docs, { chunk: 100, partitioned: true });
const dated = worker.task('dated', (rows, jobs) => rows.map(async ({ at }, n) => at.getTime() + jobs[n].failures), {
  chunk: 10,
  schema: z.object({ at: z.date() }),
  onFinalFailure: ({ at }) => at.getTime(),
});
const indexed = await (await index.enqueue({ id: 1 })).result();
const inserted = await (await insert.enqueue({ id: 1 }, { partition: insert.queueOf(1) })).result();
const instant = await (await dated.enqueueMany([{ at: new Date() }]))[0].result();
export const exact: [Same<typeof indexed, string>, Same<typeof inserted, null>, Same<typeof instant, number>] = [
  true,
  true,
  true,
];
export const values = [indexed, inserted, instant];
// @ts-expect-error It takes one item.
await index.enqueue([{ id: 1 }]);
// @ts-expect-error The function gets a list.
worker.task('one', (doc: Doc) => [doc.id], { chunk: 100 });
// @ts-expect-error It returns a list, or nothing.
worker.task('count', (docs: Doc[]) => docs.length, { chunk: 100 });
// @ts-expect-error It would arrive as a string.
worker.task('times', (rows: { at: Date }[]) => void rows, { chunk: 100 }).enqueue({ at: new Date() });

// The function `cost` gets the data as it is enqueued.
const embed = worker.task('embed', (docs: Doc[]) => void docs, { chunk: 32, chunkCost: 8000, cost: (doc) => doc.id });
await embed.enqueue({ id: 1 }, { cost: 5 });
worker.task('measured', (size) => size + 1, { schema: z.string().transform(Number), cost: (text) => text.length });
await worker.disque.setPolicy('llm', { costRate: '600000/m', burst: 2000, limit: 'all' });
// @ts-expect-error Only a task takes a function.
await worker.disque.add('q', 'x', { cost: () => 5 });
// @ts-expect-error The data has no such field.
worker.task('misread', (doc: Doc) => doc.id, { cost: (doc) => doc.tokens });

// A result is JSON, unless it is read with a schema.
const drawn = await worker.task('draw', () => Uint8Array.of(1)).enqueue(undefined);
export const numbers: number[] = (await drawn.result()).data;
export const image: Uint8Array = await drawn.result({ schema: z.instanceof(Uint8Array) });
