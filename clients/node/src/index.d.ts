import { EventEmitter } from 'node:events';
import type { ConnectionOptions } from 'node:tls';

import type { Limit, TakeOptions } from './limits.js';
import type { OutboxAdapter, OutboxCall, OutboxClient, OutboxOptions, OutboxPool } from './outbox.js';
import type { Policy } from './policy.js';
import type { ChunkOptions, ChunkOutcomes, ChunkResult, JsonTask, PartitionedOption, PartitionedTask, PeriodicOptions, QueueTask, Replaceable, Schema, Task, TaskJob, TaskOptions } from './tasks.js';

export * from './limits.js';
export * from './outbox.js';
export * from './policy.js';
export * from './tasks.js';

/** PEM text, or the path of a PEM file. Files are read again for each new connection. */
export type Pem = string | Buffer | URL;
/** Text and bytes are sent as they are, and other values as JSON. */
export type Body = string | ArrayBufferView | ArrayBufferLike | object;

/** The options of `tls.connect`. */
export interface TlsOptions extends Omit<ConnectionOptions, 'ca' | 'cert' | 'key'> {
  /** The certificate authorities to trust instead of the default ones. */
  ca?: Pem | Pem[];
  /** The client certificate, for mutual TLS. */
  cert?: Pem;
  key?: Pem;
}

/** All durations are milliseconds. In all options, null counts as not given. An unknown one, or a value of the wrong type, is a `TypeError`. */
export interface DisqueOptions {
  /** Encrypts all connections, as `disques://` does. */
  tls?: boolean | TlsOptions;
  /** How many connections concurrent adds are pipelined over, and likewise calls of `status`; 8 by default. It also limits `command` calls that are not blocked. */
  poolSize?: number;
  /** How many waiting `fetch`, `wait` and `call` get a connection each; 64 by default. Further ones poll once a second. */
  maxBlocking?: number;
  /** The deadline for connecting, including the TLS and protocol handshakes. */
  connectTimeout?: number;
  /** How long a reply may take, beside the time that a command waits by itself. */
  replyTimeout?: number;
  /** How often all nodes are tried before `Unreachable`. */
  rounds?: number;
  /** How often nodes are asked for each other. */
  refresh?: number;
}

export interface AddOptions {
  /** How long the copies on other nodes may take. */
  timeout?: number;
  /** The job waits so long before it is delivered. */
  delay?: number;
  /** A job that is not acknowledged is delivered again after so long; 0 is never. */
  retry?: number;
  /** It lives at most so long. */
  ttl?: number;
  /** On how many nodes it is. */
  replicate?: number;
  /** Dead-letter it after so many failed attempts, whatever the queue's policy says; 0 is no limit. */
  maxDeliveries?: number;
  /** Instead of the queue's `backoff`. */
  backoff?: Backoff;
  /** Refuse it if the queue has so many. */
  maxLength?: number;
  /** Do not wait for copies. */
  asynchronous?: boolean;
  /** Wait until all copies are on disk. */
  sync?: boolean;
  /** Texts beside the body. */
  attributes?: Record<string, string>;
  /**
   * There is only one job with this key in the queue until it is over, or for `window`; adding another one resolves to its ID. Since that does
   * no harm, the job is sent again when the connection is lost.
   */
  key?: string;
  window?: number;
  /** Take the place of the job with this key, if no worker has it. */
  replace?: boolean;
  /** With `replace`: the job is due no later than so long after the first of the jobs that have replaced each other was added. */
  maxWait?: number;
  /** With a `key`: a run follows this call, even if the key's job is already running. The runs of a key do not overlap, and a failed one is not retried once a newer one waits. For single jobs only. */
  rerun?: boolean;
  /** The nodes remember for so long how it ended; see `wait`. */
  keep?: number;
  /** Higher numbers go first: from -32768 to 32767. */
  priority?: number;
  /** What each delivery uses of a `costRate`, such as its tokens: a whole number, 1 by default. */
  cost?: number;
  /** Workers do the jobs of a group one after the other, in the order in which they were added. */
  group?: string;
  /** The job waits until all earlier jobs of its `group` have ended, even where the queue runs them in parallel. A group belongs to one queue: to wait for another task's jobs, use `after`. */
  barrier?: boolean;
  /** The time of the first delivery, instead of `delay`. */
  at?: Date;
  /** Holds the job back until `enqueue`. After this time a status check appears in `QUEUE.check`. See `Disque.prepared`. */
  prepared?: number;
}

export interface AfterOption {
  /** The IDs of up to 100,000 jobs in any queues. The job waits until they have ended, however they end. */
  after?: readonly string[];
}

/** Give either `cron` or `every`. */
export interface ScheduleOptions extends Omit<AddOptions, 'at' | 'timeout'> {
  /** Five fields, such as `0 9 * * mon-fri`. */
  cron?: string;
  every?: number;
  /** A time zone such as `Europe/Berlin`; UTC by default. */
  tz?: string;
  /** How many jobs make up for runs that were missed; `one` by default. */
  missed?: 'skip' | 'one' | 'all';
  queue: string;
  body: Body;
}

export interface Schedule {
  name: string;
  paused: boolean;
  /** The cron expression, or `EVERY` and an interval. */
  schedule: string;
  tz: string;
  missed: 'skip' | 'one' | 'all';
  queue: string;
  body: Buffer;
  nextRun: Date | null;
  lastRun: Date | null;
  lastJob: string | null;
  /** The job options, with the names and units of `CRON GET`. */
  options: Record<string, unknown>;
}

export interface Binding {
  topic: string;
  queue: string;
  where: string | null;
}

export interface DeadLetter {
  id: string;
  /** The queue in which the job failed. */
  queue: string;
  body: Buffer;
  attributes: Record<string, string>;
  /** `max-deliveries`, `kept-failing`, `rejected`, `expired`, `unmatched`, `uncommitted` or `no-room`. */
  reason: string;
  deliveries: number;
  lastError: string | null;
  failedAt: Date;
}

/** What a pause stops: new jobs, deliveries, or both. */
export type PauseDirection = 'in' | 'out' | 'all';

export interface FailedAttempt {
  attempt: number;
  failedAt: Date;
  /** `nack`, or `timeout` if the lease expired. */
  cause: string;
  /** The line of the worker's reason that says what went wrong, cut to 256 bytes. */
  reason: string | null;
}

/** How a job ended, if it has. */
export interface End {
  id: string;
  state: 'done' | 'open' | 'unknown';
  /** `acknowledged`, `expired`, `cancelled`, `dead` and others. */
  reason?: string;
  /** What its worker said came out. */
  result?: Buffer;
}

/** The first and the longest delay between attempts: `[10_000, 3_600_000]` or `10s..1h`. */
export type Backoff = [number, number] | number | string;

export interface WorkingOptions {
  lease?: number;
  /** Up to 1,024 bytes that `show` reports until the attempt ends. */
  progress?: string;
  /** The token of the job: refused with STALE if another worker has got the job since. */
  token?: number;
}

export interface NackOptions {
  /** The token of the job: refused with STALE if another worker has got the job since. */
  token?: number;
  /** Deliver it again after so long. */
  delay?: number;
  reason?: string;
  /** No other try will help. */
  dead?: boolean;
  /** `false` counts no failure towards `maxDeliveries`, and applies no backoff. */
  count?: boolean;
}

/** `T` is the type of the body's JSON. It is not checked at run time. */
export interface Job<T = any> {
  readonly id: string;
  readonly queue: string;
  readonly body: Buffer;
  /** The body as text. */
  readonly text: string;
  /** How often a worker gave it back. */
  readonly nacks: number;
  /** How often it was delivered again for other reasons, such as a worker that died. */
  readonly additionalDeliveries: number;
  /** 1 plus `failures`. A snooze, a deploy or a failover uses up no attempt. */
  readonly attempt: number;
  /** How many earlier attempts have failed or lost their lease. Only a test double lacks it. */
  readonly failures?: number;
  /** Grows with each delivery of the job, or in its group. `ack`, `nack` and `working` send it to the server. */
  readonly token: number;
  readonly attributes: Record<string, string>;
  /** See `RunningJob`. Every real job has it; optional `any` lets test doubles omit it and handlers use it unchecked. */
  signal?: any;
  /** The body as JSON. */
  json(): T;
  /** Ends the job, even if another worker has got it since. For a grouped job, that rejects with STALE instead. */
  ack(): Promise<number>;
  /** Resolves to 0 if the job is over or another worker has got it since. For a grouped job, that rejects instead. */
  nack(options?: NackOptions): Promise<number>;
  /** Rejects with STALE if the job is over or another worker has got it since. */
  working(options?: WorkingOptions): Promise<number>;
  /** See `RunningJob`. It is optional for the same reason as `signal`. */
  progress?: any;
}

/** A job as handlers and hooks get it. */
export interface RunningJob<T = any> extends Job<T> {
  /** Aborts with a `JobAborted` when the handler should end. */
  signal: AbortSignal;
  /**
   * Reports progress for `show` and the dashboard, without waiting. The job's worker sends the latest text about half a second
   * later, cut to 1,024 bytes. Without a worker, use `working({ progress })`.
   */
  progress(text: string): void;
}

/**
 * A cluster of disque servers, or one server. It talks to the node that serves best and finds another when that one dies or leaves.
 * `nodes`: `host:port` or `disque://:password@host:port`, several with commas between or in an array.
 */
export class Disque {
  constructor(nodes?: string | string[], options?: DisqueOptions);
  /** Adds a job and resolves to its ID. Objects become JSON. It never adds a job twice, so after `ReplyLost` the job may exist or not. */
  add(queue: string, body: Body, options?: AddOptions & AfterOption): Promise<string>;
  /** ADDJOBS: adds up to 10,000 jobs, all or none, and resolves to their IDs. With `keys`, one for each body, it adds only those that are missing. `costs` has a `cost` for each. */
  addMany(queue: string, bodies: Iterable<Body>, options?: Omit<AddOptions, 'key' | 'replace' | 'maxWait'> & AfterOption & { keys?: Iterable<string>; costs?: Iterable<number> }): Promise<string[]>;
  /**
   * Adds a job that is delivered only if `transaction` resolves, and cancels it if that rejects. If the process dies in between, a status
   * check appears in `QUEUE.check` after `prepared` (30 seconds by default), so the transaction must be shorter than that.
   */
  prepared<T>(
    queue: string,
    body: Body,
    transaction: (id: string) => T | Promise<T>,
    options?: Omit<AddOptions, 'key' | 'window' | 'replace' | 'maxWait' | 'delay' | 'at'>,
  ): Promise<T>;
  /**
   * Up to `count` jobs of the first queue that has any. `timeout`: how long to wait for one; 0 is not at all. `lease`: how long you need
   * at most, instead of the job's `retry`.
   */
  fetch<T = any>(
    queues: string | string[],
    options?: { count?: number; timeout?: number; lease?: number; signal?: AbortSignal },
  ): Promise<Job<T>[]>;
  /** Jobs one after the other, until the signal aborts. */
  jobs<T = any>(queues: string | string[], options?: { signal?: AbortSignal }): AsyncGenerator<Job<T>, void, void>;
  /** The jobs are done. */
  ack(...ids: (string | string[])[]): Promise<number>;
  /** The job is done, and this came out. Who waits for it gets it from any node. */
  complete(id: string, result?: Body, options?: { token?: number }): Promise<number>;
  /** Acknowledges a job and adds its successor, in one atomic step. Resolves to the successor's ID. */
  chain(id: string, successor: Then<unknown>, options?: { token?: number }): Promise<string>;
  /** Only options of type `any` match this. They do not make a task partitioned. */
  task<Data = unknown, Result = unknown, Marker = unknown>(
    queue: string,
    options: TaskOptions<Data> & { partitioned: never; schema: Schema<Data> },
  ): Replaceable<Marker, QueueTask<Data, Result>, Task<Data, Result>>;
  /** A task that runs elsewhere, for a producer that lacks its code. See `Worker.task`. */
  task<Data = unknown, Result = unknown, Marker = unknown>(
    queue: string,
    options: TaskOptions<Data> & { partitioned: true; schema?: Schema<Data> },
  ): Replaceable<Marker, PartitionedTask<Data, Result>, Task<Data, Result>>;
  task<Data = unknown, Result = unknown, Marker = unknown>(
    queue: string,
    options: TaskOptions<Data> & PartitionedOption & { schema: Schema<Data> },
  ): Replaceable<Marker, QueueTask<Data, Result>, Task<Data, Result>>;
  task<Data = unknown, Result = unknown, Marker = unknown>(queue: string, options?: TaskOptions<Data> & PartitionedOption): Replaceable<Marker, QueueTask<Data, Result>, Task<Data, Result>>;
  /** Waits until all these jobs have ended. What must be remembered for longer than a minute was added with `keep`. */
  wait(ids: string | string[], options?: { timeout?: number; signal?: AbortSignal }): Promise<End[]>;
  /** `call` with the result parsed as JSON. */
  call<Result = any>(queue: string, body: Body, options: AddOptions & AfterOption & { signal?: AbortSignal; json: true }): Promise<Result | undefined>;
  /** Adds a job and waits for what its worker returns, or undefined for nothing. Rejects with `TimedOut`, or with `JobFailed` if the job fails for good. */
  call(queue: string, body: Body, options?: AddOptions & AfterOption & { signal?: AbortSignal }): Promise<Buffer | undefined>;
  /** Ends jobs wherever they are; their workers learn of it when they ask for more time. */
  cancel(...ids: (string | string[])[]): Promise<number>;
  /** Gives jobs back that could not be done. */
  nack(ids: string | string[], options?: NackOptions): Promise<number>;
  /** Asks for more time for a job, `lease` or its `retry`; how much there is now. */
  working(id: string, options?: WorkingOptions): Promise<number>;
  /** Queues jobs now, whatever they wait for. */
  enqueue(...ids: (string | string[])[]): Promise<number>;
  /** How many jobs of a queue and its partitions wait in the cluster. Rejects with the code `PARTIAL` while a node does not answer. */
  length(queue: string): Promise<number>;
  /** All that a node knows about a job. */
  show(id: string): Promise<Record<string, unknown> | null>;
  /** All that a node knows about a queue. */
  queue(name: string): Promise<Record<string, unknown> | null>;
  /** CRON SET: creates or replaces a schedule. Setting the same one again changes nothing. */
  setSchedule(name: string, options: ScheduleOptions): Promise<void>;
  schedule(name: string): Promise<Schedule | null>;
  schedules(): Promise<Schedule[]>;
  pauseSchedule(name: string): Promise<void>;
  resumeSchedule(name: string): Promise<void>;
  /** Adds the schedule's job now, and resolves to its ID. */
  runSchedule(name: string): Promise<string>;
  /** Resolves to whether the schedule existed. */
  deleteSchedule(name: string): Promise<boolean>;
  /** QCONF SET, for all nodes. A name that ends with `*` is a prefix. */
  setPolicy(queue: string, policy: Policy): Promise<void>;
  /** The values in effect, as the server writes them. */
  policy(queue: string): Promise<Record<keyof Policy, string>>;
  /** Resets these fields, or all if none is named. Resolves to how many were set. */
  deletePolicy(queue: string, ...fields: (keyof Policy)[]): Promise<number>;
  /** PAUSE … FOR: pauses a queue and its partitions on all nodes for so many milliseconds, by default its deliveries. A pause that ends later stays, and 0 does nothing. */
  pauseFor(queue: string, ms: number, options?: { direction?: PauseDirection }): Promise<void>;
  /** LIMIT TAKE: reserves a call outside a job, and resolves to the milliseconds to wait before it. If that is longer than `within`, it reserves nothing and rejects with the code `LIMITED`. It is not resent after `ReplyLost`. */
  takeLimit(name: string, options?: TakeOptions): Promise<number>;
  /** LIMIT CHARGE: adds to the cost that was used, or refunds if negative. It is not resent after `ReplyLost`. */
  chargeLimit(name: string, amount: number): Promise<void>;
  /** LIMIT GET: a limit's values and use, or null for a name without a limit. */
  limit(name: string): Promise<Limit | null>;
  /** QBIND: `queue` gets each job that is added to `topic` and that matches `where`. */
  bind(topic: string, queue: string, options?: { where?: string }): Promise<void>;
  /** Resolves to whether the binding existed. */
  unbind(topic: string, queue: string): Promise<boolean>;
  bindings(topic?: string): Promise<Binding[]>;
  /** The first and the last four failures of a job or dead letter, oldest first. Null if no reachable node knows it. */
  history(id: string): Promise<FailedAttempt[] | null>;
  /** The newest `count` (100 by default) jobs that failed in `queue` or its partitions, from all reachable nodes. A name that ends with `*` is a prefix. */
  deadLetters(queue: string, options?: { count?: number }): Promise<DeadLetter[]>;
  /**
   * Sends the dead letters of `queue` and its partitions back, and resolves to their number. `find` selects by ID, or by text in the attributes, the last
   * error or the start of the body. A name that ends with `*` is a prefix.
   */
  redrive(queue: string, options?: { find?: string }): Promise<number>;
  /** Sends any command, once. Texts in the reply are buffers. */
  command(...words: (string | number | Uint8Array)[]): Promise<unknown>;
  /** Closes the connections. A process ends without this too, once its calls have. */
  close(): void;
}

// The intersections make TypeScript compare these bivariantly, so that an override of `handle`, `task` or `around` may name `Job`.
export type Handler<T = any> = ((job: RunningJob<T>) => unknown) & Function;
export type Hook = ((job: RunningJob, next: () => Promise<unknown>) => unknown) & Function;

/** Returned by a handler: acknowledge the job and add this successor, in one atomic step. */
export class Then<Result = null> {
  /** `result` is the result of the job that ends. */
  constructor(queue: string, body: Body, options?: AddOptions & AfterOption & { result?: Result });
  readonly queue: string;
  readonly result: Result;
  private readonly options;
}

/** A value after its way through JSON. */
export type Json<T> = 0 extends 1 & T
  ? any
  : T extends { toJSON(): infer Converted }
    ? Converted
    : T extends Uint8Array
      ? { type: 'Buffer'; data: number[] }
      : T extends object
        ? { [Key in keyof T]: Json<T[Key]> }
        : T;
export type ResultOf<T> = T extends Then<infer Result> ? Json<Result> : T extends void ? null : Json<T>;

export interface HandlerOptions {
  /** After this time the job's signal aborts, the job is given back as failed, and its slot is free. No limit by default. */
  timeLimit?: number | ((job: Job) => number | undefined);
}

export type ErrorClass = abstract new (...args: any[]) => unknown;

/** How a worker runs the jobs of one task. `retryOn` and `giveUpOn` do not apply to `TryAgain`, a time limit, a shutdown or a crash. */
export interface RunOptions extends PartitionedOption {
  /** How many of its jobs run at a time in each process. The others stay in the queue. */
  concurrency?: number;
  /** Only errors of these classes are retried. Any other dead-letters the job at once. */
  retryOn?: ErrorClass | readonly ErrorClass[];
  /** Errors of these classes dead-letter the job at once, also if `retryOn` includes them. */
  giveUpOn?: ErrorClass | readonly ErrorClass[];
}

export interface FinalFailureOption<Data> {
  /** Called after this worker has dead-lettered a job, such as a callback with a failed member, but not if the server does so, as after a lost machine. Its own errors are only reported. */
  onFinalFailure?: (data: Data, error: unknown, job: Job) => unknown;
}

export interface WorkerOptions extends DisqueOptions, HandlerOptions {
  /** The longest time between lease renewals, which also detect a cancellation; 5 seconds by default. */
  renewInterval?: number;
  /** How many jobs at a time. */
  concurrency?: number;
  /** How long handlers may go on after `stop`; what is under way then is given back. */
  grace?: number;
  /** How long a job waits for a newer worker; an hour by default. Data that the schema rejects is then dead-lettered, and an unknown field is dropped. */
  deployWindow?: number;
  /** Goes before the queue of each task, such as `shop:`. The queues of `handle` stay as they are written. */
  queuePrefix?: string;
}

/**
 * Fetches jobs and hands them to functions. One that resolves has done its job; if it rejects, the job is given back. Leases are
 * renewed meanwhile. Emits `error` with the error and the job; without a listener errors go to the console.
 */
export class Worker extends EventEmitter {
  constructor(nodes?: string | string[], options?: WorkerOptions);
  /** The `Disque` with which its tasks are enqueued. `run` closes it at its end; a process that only enqueues must do so itself. */
  disque: Disque;
  /** Queues that were named first are served first. The text, buffer or JSON value that the handler returns is the result for whoever waits. */
  handle<T = any>(queues: string | string[], handler: Handler<T>, options?: HandlerOptions): this;
  handle(queues: string | string[], handler: (job: Job) => unknown, options?: HandlerOptions): this;
  /** Only options of type `any` match this. They do not make a task partitioned. */
  task<Input, Data, Result, Marker = unknown>(
    queue: string,
    run: ((data: Data, job: TaskJob<Json<Input>>) => Result) & Function,
    options: TaskOptions<Input> & FinalFailureOption<Data> & { partitioned: never; schema: Schema<Input, Data> },
  ): Replaceable<Marker, QueueTask<Input, ResultOf<Awaited<Result>>>, Task<Input, any>>;
  /** A partitioned task with chunks and a schema. */
  task<Input, Data, Outcomes extends ChunkOutcomes, Marker = unknown>(
    queue: string,
    run: (items: Data[], jobs: Replaceable<Marker, TaskJob<Json<Input>>[], any>) => Outcomes | PromiseLike<Outcomes>,
    options: TaskOptions<Input> & HandlerOptions & RunOptions & ChunkOptions & FinalFailureOption<Data> & { partitioned: true; schema: Schema<Input, Data> },
  ): Replaceable<Marker, PartitionedTask<Input, ResultOf<ChunkResult<Outcomes>>>, Task<Input, any>>;
  /** A task with chunks and a schema, which applies to each item. */
  task<Input, Data, Outcomes extends ChunkOutcomes, Marker = unknown>(
    queue: string,
    run: (items: Data[], jobs: Replaceable<Marker, TaskJob<Json<Input>>[], any>) => Outcomes | PromiseLike<Outcomes>,
    options: TaskOptions<Input> & HandlerOptions & RunOptions & ChunkOptions & FinalFailureOption<Data> & { schema: Schema<Input, Data> },
  ): Replaceable<Marker, QueueTask<Input, ResultOf<ChunkResult<Outcomes>>>, Task<Input, any>>;
  /** A partitioned task with a schema. */
  task<Input, Data, Result, Marker = unknown>(
    queue: string,
    run: ((data: Data, job: TaskJob<Json<Input>>) => Result) & Function,
    options: TaskOptions<Input> & HandlerOptions & RunOptions & FinalFailureOption<Data> & { partitioned: true; schema: Schema<Input, Data> },
  ): Replaceable<Marker, PartitionedTask<Input, ResultOf<Awaited<Result>>>, Task<Input, any>>;
  /** A task whose data is validated and converted by a schema, when it is enqueued and before it runs. */
  task<Input, Data, Result, Marker = unknown>(
    queue: string,
    run: ((data: Data, job: TaskJob<Json<Input>>) => Result) & Function,
    options: TaskOptions<Input> & HandlerOptions & RunOptions & FinalFailureOption<Data> & { schema: Schema<Input, Data> },
  ): Replaceable<Marker, QueueTask<Input, ResultOf<Awaited<Result>>>, Task<Input, any>>;
  /** Only options of type `any` match this, in a call with one or two type arguments. */
  task<Data = void, Result = void, Marker = unknown>(
    queue: string,
    run: ((data: Data, job: TaskJob<Data>) => Result) & Function,
    options: TaskOptions<Data> & { partitioned: never },
  ): Replaceable<Marker, JsonTask<Data, ResultOf<Awaited<Result>>>, Task<Data, any>>;
  /** A partitioned task with chunks. The jobs of a chunk have the same partition. */
  task<Data, Outcomes extends ChunkOutcomes, Marker = unknown>(
    queue: string,
    run: (items: Data[], jobs: Replaceable<Marker, TaskJob<Data>[], any>) => Outcomes | PromiseLike<Outcomes>,
    options: TaskOptions<Data> & HandlerOptions & RunOptions & ChunkOptions & FinalFailureOption<Data> & { partitioned: true },
  ): Replaceable<Marker, JsonTask<Data, ResultOf<ChunkResult<Outcomes>>, PartitionedTask<Data, ResultOf<ChunkResult<Outcomes>>>>, Task<Data, any>>;
  /** A task whose function gets the data of many jobs at once, and returns nothing or an outcome for each. It is enqueued with one item. */
  task<Data, Outcomes extends ChunkOutcomes, Marker = unknown>(
    queue: string,
    run: (items: Data[], jobs: Replaceable<Marker, TaskJob<Data>[], any>) => Outcomes | PromiseLike<Outcomes>,
    options: TaskOptions<Data> & HandlerOptions & RunOptions & ChunkOptions & FinalFailureOption<Data>,
  ): Replaceable<Marker, JsonTask<Data, ResultOf<ChunkResult<Outcomes>>>, Task<Data, any>>;
  /** A task with a queue for each customer, which can have its own rate. Enqueue it with the option `partition`. */
  task<Data = void, Result = void, Marker = unknown>(
    queue: string,
    run: ((data: Data, job: TaskJob<Data>) => Result) & Function,
    options: TaskOptions<Data> & HandlerOptions & RunOptions & FinalFailureOption<Data> & { partitioned: true },
  ): Replaceable<Marker, JsonTask<Data, ResultOf<Awaited<Result>>, PartitionedTask<Data, ResultOf<Awaited<Result>>>>, Task<Data, any>>;
  /** Makes `run` the handler of `queue`, with its data and result as JSON. Tasks take turns, after the queues of `handle`. */
  task<Data = void, Result = void, Marker = unknown>(
    queue: string,
    run: ((data: Data, job: TaskJob<Data>) => Result) & Function,
    options?: TaskOptions<Data> & HandlerOptions & RunOptions & FinalFailureOption<Data>,
  ): Replaceable<Marker, JsonTask<Data, ResultOf<Awaited<Result>>>, Task<Data, any>>;
  /** Surrounds each job, for logging, tracing and reports. The job ends when both the hook and `next` have. */
  around(hook: Hook): this;
  around(hook: (job: Job, next: () => Promise<unknown>) => unknown): this;
  /** Makes a task of this worker periodic. While it runs, the newest version of the application keeps the cluster's schedules as it declares them. */
  schedule<Data>(task: Task<Data, unknown>, options: PeriodicOptions<Data>): this;
  /** Called and awaited by `run` before it fetches the first job. If the hook rejects, so does `run`. */
  onStart(hook: () => unknown): this;
  /** Called and awaited by `run` after its last job. Hooks that were added later run first. */
  onStop(hook: () => unknown): this;
  /** Works until `stop`, the signal, SIGTERM or SIGINT. It can run again afterwards. `only` and `exclude` choose among its queues. */
  run(options?: { signal?: AbortSignal; only?: string[]; exclude?: string[] }): Promise<void>;
  /** Resolves when `run` has ended, and never rejects. In a handler or hook it resolves at once, since the worker waits for those. */
  stop<Marker>(): Replaceable<Marker, Promise<void> & void, void>;
  stop<Marker>(): Replaceable<Marker, void, void>;
}

export class DisqueError extends Error {}
/** No node could be reached. Nothing was done. */
export class Unreachable extends DisqueError {}
/** The connection ended before the reply came: the command may have been done or not. */
export class ReplyLost extends DisqueError {}
/** The server refused a command; `code` is the first word of its reply, as NOREPL, OOM, MAXLEN, PAUSED, NOAUTH, BADID. */
export class Refused extends DisqueError {
  readonly code: string;
  /** With the code `LIMITED`: the milliseconds until `takeLimit` may succeed. */
  readonly retryAfter?: number;
}
/** A node of the cluster is too old for this. */
export class Unsupported extends DisqueError {}
/** Thrown by a handler: the job is to be delivered again, after `delay` ms if given. */
export class TryAgain extends Error {
  constructor(reason?: string, options?: { delay?: number; cause?: unknown });
  readonly delay?: number;
}
/** Like `TryAgain`, but no failure is counted towards `maxDeliveries`, and the default delay is one second. */
export class Snooze extends TryAgain {}
/** Thrown by a handler: no other try will help. */
export class GiveUp extends Error {}
/** The job of `call` or of a task ended without being acknowledged. */
export class JobFailed extends DisqueError {
  readonly id: string;
  /** `dead`, `expired`, `cancelled` or another reason of WAITJOB; `unknown` if no node knows the job. */
  readonly reason: string;
  /** For a task that is dead-lettered, its last error: `Type: message`, and the stack trace in further lines. */
  readonly error?: string;
}
export type AbortReason = 'cancelled' | 'lease-lost' | 'time-limit' | 'shutdown';
/** The `reason` of `job.signal`. */
export class JobAborted extends DisqueError {
  readonly reason: AbortReason;
}
/** What `around` hooks and `error` listeners get, in another process of `disque-worker`, for a job whose process has died. */
export class ProcessDied extends DisqueError {
  /** Whether the job is known to be the cause, so that the crash counts as its failure. */
  readonly isCounted: boolean;
}
/** The server could not store what a handler returned. The job was acknowledged without a result. */
export class ResultDiscarded extends DisqueError {}
/** A task has succeeded, but its result was too large, was not JSON, or was evicted. */
export class NoResult extends DisqueError {}
/** No node remembers the job of a task: it has ended longer ago than its `keep` time, or it never existed. */
export class ResultExpired extends NoResult {}
/** The job of a task has not ended within the timeout. It may still run. */
export class TimedOut extends DisqueError {}
/** The transaction of `prepared` committed, but the job could not be enqueued. Call `enqueue(id)`, or leave it to the status check. */
export class CommitUnconfirmed extends DisqueError {
  readonly id: string;
  /** What the transaction resolved to. */
  readonly result: unknown;
}

/** A transactional outbox: a task runs if, and only if, its transaction commits. The running worker sends the rows. */
export class Outbox {
  /** The SQL that creates the table `disque_outbox`, for a migration. */
  static readonly schema: string;
  /** The same SQL for a table in this PostgreSQL schema, which must exist. */
  static schemaIn(schema: string): string;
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
