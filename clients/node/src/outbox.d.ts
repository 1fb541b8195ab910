import type { EnqueueOptions, Task, Worker } from './index.js';

/** A `Pool` of node-postgres. */
export interface OutboxPool {
  readonly totalCount: number;
  query(text: string, values: unknown[]): Promise<unknown>;
  on(event: 'error', listener: (error: Error) => void): unknown;
  off(event: 'error', listener: (error: Error) => void): unknown;
}

/** The client of node-postgres that runs a transaction. A pool would insert the row outside of it. */
export interface OutboxClient {
  readonly totalCount?: never;
  query(text: string, values: unknown[]): Promise<unknown>;
}

/** Runs a statement in the transaction of another library. `sql` is called like the tag of a template. */
export interface OutboxAdapter {
  sql(parts: TemplateStringsArray, ...values: string[]): PromiseLike<unknown>;
}

export interface OutboxOptions {
  /** How often each worker process looks for committed rows; every 250 milliseconds by default. */
  poll?: number;
}

/** A transactional outbox: a task runs if, and only if, its transaction commits. The running worker sends the rows. */
export class Outbox {
  /** The SQL that creates the table `disque_outbox`, for a migration. */
  static readonly schema: string;
  constructor(worker: Worker, pool: OutboxPool, options?: OutboxOptions);
  /** Inserts the task's job in the client's transaction. This needs no connection to disque. */
  enqueue<T extends Task<never, unknown>>(
    client: OutboxClient | OutboxAdapter,
    task: T,
    ...call: OutboxCall<Parameters<T['successor']>[0]>
  ): Promise<void>;
  /**
   * Sends rows until none is sendable, or another sender has the lock. Rejects with errors of the database.
   * Within `capture`, it moves the rows into the capture. Only there, they can be read through a test's `client`.
   */
  flush(client?: OutboxClient | OutboxAdapter): Promise<void>;
}

export type OutboxEnqueueOptions = Omit<EnqueueOptions, 'prepared' | 'asynchronous' | 'barrier'>;

/** `data` may be left out if the task needs none. */
export type OutboxCall<Data> = undefined extends Data
  ? [data?: Data, options?: OutboxEnqueueOptions]
  : [data: Data, options?: OutboxEnqueueOptions];
