import type { EnqueueOptions } from './index.js';

/** A `Pool` of node-postgres. */
export interface OutboxPool {
  readonly totalCount: number;
  connect(): Promise<unknown>;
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
  /** The PostgreSQL schema of the table. By default, each connection's `search_path` decides. */
  schema?: string;
}

export type OutboxEnqueueOptions = Omit<EnqueueOptions, 'prepared' | 'asynchronous' | 'barrier'>;

/** `data` may be left out if the task needs none. */
export type OutboxCall<Data> = undefined extends Data
  ? [data?: Data, options?: OutboxEnqueueOptions]
  : [data: Data, options?: OutboxEnqueueOptions];
