import type { AddOptions, RunningJob, Then } from './index.js';

/** The options of `add`, with clearer names for three of them. Those of a worker's task also apply to other producers' jobs that lack their own `maxAttempts`, `backoff`, `lease`, `keep` or `cost`. Null asks for the server's default instead of that of tasks. */
export type TaskOptions<Data = unknown> = {
  [Name in Exclude<keyof AddOptions, 'retry' | 'timeout' | 'cost'>]?: AddOptions[Name] | null;
} & {
  /** What each delivery uses of a `costRate`, such as its tokens: a whole number, 1 by default. A function gets the data of each job as it is enqueued. */
  cost?: number | null | CostFunction<NoInfer<Data>>;
  /** How often a job may fail before it is dead-lettered; 14 by default, and 0 is no limit. The same as `maxDeliveries`. */
  maxAttempts?: number | null;
  /** How long the job of a worker that has died waits for another; a minute by default. With 0 it runs at most once. */
  lease?: number | null;
  /** The deadline of an enqueue, with connecting, failover and replication; 5 seconds by default, and 0 is none. */
  enqueueTimeout?: number | null;
};

/** As the type of a method, it lets options without a type argument fit every task. */
type CostFunction<Data> = { cost(data: Data): number }['cost'];

export interface PartitionedOption {
  /** Lets the option `partition` give each customer a queue, which can have its own rate. */
  partitioned?: boolean;
}

/** Makes the function of a task get many jobs at once. */
export interface ChunkOptions {
  /** The most jobs of one call, up to 1,000. Jobs that have failed run in smaller chunks. */
  chunk: number;
  /** How long after its first job a chunk starts although it is not full; 100 ms by default. */
  chunkWait?: number;
  /** The most that the jobs of one call may cost together. A job that costs more runs alone. */
  chunkCost?: number;
}

/** What the function of a task with `chunk` returns: nothing, or for each job a result, a successor or an error. */
export type ChunkOutcomes = readonly unknown[] | void | null;

/** What one job gets of the outcomes, apart from errors. */
export type ChunkResult<Outcomes> = Outcomes extends readonly (infer Each)[]
  ? Exclude<Fulfilled<Awaited<Each>>, Error>
  : void;
type Fulfilled<Each> = 0 extends 1 & Each
  ? Each
  : Each extends PromiseFulfilledResult<infer Value>
    ? Value
    : Exclude<Each, PromiseRejectedResult>;

export type EnqueueOptions = TaskOptions & {
  /** In a task with `partitioned`, the customer whose queue gets the job: text of up to 128 bytes once percent-encoded, or an integer. */
  partition?: string | number | bigint;
  /** Makes the job a callback: it runs when these jobs have succeeded, and finds them in `job.batch`. There may be up to 100,000. */
  after?: Iterable<{ readonly queue: string; readonly id: string }>;
  /** With `after`. By default, the job is dead-lettered unless all of those are known to have succeeded. With false, it runs however they end. */
  onlyIfSucceeded?: boolean;
};

export interface CallOptions {
  /** Ends the wait. A command that was already sent may still take effect. */
  signal?: AbortSignal;
}

/** A [Standard Schema](https://standardschema.dev), such as one of Zod, Valibot or ArkType. */
export interface Schema<Input = unknown, Output = unknown> {
  readonly '~standard': {
    readonly validate: (value: unknown) => Validation<Output> | Promise<Validation<Output>>;
    readonly types?: { readonly input: Input; readonly output: Output } | undefined;
  };
}

type Validation<Output> =
  | { readonly value: Output; readonly issues?: undefined }
  | {
      readonly issues: readonly {
        readonly message: string;
        readonly path?: readonly (PropertyKey | { readonly key: PropertyKey })[] | undefined;
      }[];
    };

/** What a test double of a task needs. Real tasks are `QueueTask`s. */
export interface Task<Data, Result> {
  readonly queue: string;
  enqueue(data: Data, options?: TaskOptions): Promise<TaskHandle<Result>>;
  successor(data: Data, options?: TaskOptions): Then;
  handle(id: string): TaskHandle<Result>;
}

/** What a test double of a handle needs. Real handles are `JobHandle`s. */
export interface TaskHandle<Result> {
  /** The job's ID. That of a job which `enqueue` has added is safe in a URL. */
  readonly id: string;
  /** Waits 30 seconds by default. Rejects with `TimedOut`, `JobFailed`, or `ResultExpired` if no node remembers the job. */
  result(options?: { timeout?: number; signal?: AbortSignal }): Promise<Result>;
  cancel(): Promise<boolean>;
}

/**
 * A return type that is `Real` for callers, and `Minimal` for code that replaces the method, such as a test double or an
 * override. TypeScript compares overloaded methods with `any` for their type parameters; in a call, `Marker` is `unknown`.
 */
export type Replaceable<Marker, Real, Minimal> = 0 extends 1 & Marker ? Minimal : Real;

// Calls use the first overload of `enqueue` and `handle`. Mocking libraries take their types from the last.
// Both have the type parameter, since TypeScript infers the parameters of a double only from overloads that agree in it.
export interface QueueTask<Data, Result> extends Task<Data, Result> {
  enqueue<Marker>(
    data: Data,
    options?: EnqueueOptions & CallOptions,
  ): Promise<Replaceable<Marker, JobHandle<Result>, TaskHandle<Result>>>;
  enqueue<Marker>(
    data: Data,
    options?: EnqueueOptions & CallOptions,
  ): Promise<Replaceable<Marker, TaskHandle<Result>, TaskHandle<Result>>>;
  /**
   * Enqueues up to 10,000 jobs with one command, all or none. With `keys`, one for each item, it adds only the jobs that are
   * missing, so it is safe to repeat within `window`, which is three hours by default.
   */
  enqueueMany(
    items: Iterable<Data>,
    options?: Omit<EnqueueOptions, 'key' | 'replace' | 'maxWait'> & CallOptions & { keys?: Iterable<string> },
  ): Promise<JobHandle<Result>[]>;
  /** For a task or handler to return: this task is enqueued as that job is acknowledged. */
  successor(data: Data, options?: EnqueueOptions): Then;
  /** The handle of a job that was enqueued earlier, by any process. `status` and `result` reject if the server shows that it is another task's. */
  handle<Marker>(id: string): Replaceable<Marker, JobHandle<Result>, TaskHandle<Result>>;
  handle<Marker>(id: string): Replaceable<Marker, TaskHandle<Result>, TaskHandle<Result>>;
}

/** A task with `partitioned: true`. */
export interface PartitionedTask<Data, Result> extends QueueTask<Data, Result> {
  /** The name of a partition's queue, for `setPolicy`, `pauseFor` and the like. */
  queueOf(partition: string | number | bigint): string;
}

export interface JobHandle<Result = unknown> extends TaskHandle<Result> {
  readonly queue: string;
  /** With a `schema`, resolves to its output, in which it restores a `Date`, bytes or a `BigInt`. Rejects with a `TypeError` if the result does not fit. */
  result<Output>(options: { timeout?: number; signal?: AbortSignal; schema: Schema<unknown, Output> }): Promise<Output>;
  result(options?: { timeout?: number; signal?: AbortSignal }): Promise<Result>;
  /** Where the job is now. It does not wait for the job. */
  status(options?: CallOptions): Promise<TaskStatus>;
  /**
   * Ends the job, and resolves to whether it is now cancelled. It is not if it had already succeeded, failed or expired,
   * if it was replaced, or if no node remembers it.
   */
  cancel(options?: CancelOptions): Promise<boolean>;
  /**
   * Lists the members of a callback in the order of `after`, one level only, and fetches them in pages. Fails with
   * `ResultExpired` if no node remembers the callback, and with `ReplyLost` if a node that may know better is silent.
   */
  members(options?: MembersOptions): AsyncGenerator<BatchMember, void>;
}

export type MemberState = 'open' | 'succeeded' | 'failed' | 'cancelled' | 'unknown';

export interface MembersOptions extends CallOptions {
  /** Lists only the members in this state. */
  state?: MemberState;
}

export interface BatchMember {
  /** The ID that `after` has named. */
  id: string;
  state: MemberState;
  /** The latest job that stands for the member: itself, a redrive or a successor. Its `queue` is empty if that is not known. */
  handle: JobHandle;
}

export interface CancelOptions extends CallOptions {
  /** If the job has failed, deletes its dead letter, so that no redrive runs it. That counts as a cancellation. */
  discard?: boolean;
  /** For a callback, also cancels its open descendants. */
  batch?: boolean;
}

/** How many members of a callback are in each state. A member has that of its latest redrive or successor. */
export interface BatchCounts {
  total: number;
  open: number;
  succeeded: number;
  /** Those that were dead-lettered, or have expired. */
  failed: number;
  cancelled: number;
  /** Those that no node remembers, or that this user may not read. */
  unknown: number;
}

export interface BatchProgress extends BatchCounts {
  /** The counts for the members at all levels, including those of inner callbacks. */
  descendants: BatchCounts;
  /** Whether a node has not answered, so that the counts may be out of date. */
  isPartial: boolean;
}

/** What holds a job back, as the server sees it. */
export interface WaitReason {
  reason:
    | 'commit'
    | 'members'
    | 'delay'
    | 'backoff'
    | 'pause'
    | 'group'
    | 'isolation'
    | 'limit'
    | 'no-worker'
    | 'busy-workers'
    | 'jobs-ahead';
  /** The member, the earlier job, the paused queue or the limit that it waits for. */
  on: string | null;
  /** When the delay, the backoff or the pause ends. */
  until: Date | null;
  /** The same in a sentence, for people. */
  text: string;
}

export interface TaskStatus {
  /** `unknown` means that no node remembers the job, usually because it ended longer ago than its `keep` time. A `prepared` job awaits its commit. */
  state:
    | 'prepared'
    | 'waiting'
    | 'delayed'
    | 'running'
    | 'retrying'
    | 'succeeded'
    | 'failed'
    | 'cancelled'
    | 'expired'
    | 'unknown';
  /** The latest text of `job.progress`, while the job runs. */
  progress: string | null;
  /** The number of attempts so far, without snoozes and failovers. It is 0 once the job has ended, unless it has failed. */
  attempt: number;
  /** Why the job was last given back: `Type: message`, and the stack trace in further lines. */
  error: string | null;
  /** Why the job waits. It is null if the job runs or has ended, and always within `capture`. */
  why: WaitReason | null;
  /** The progress of a callback's members. The final counts stay with its outcome or dead letter. */
  batch?: BatchProgress;
}

/** A job as the function of a task gets it. */
export interface TaskJob<T = unknown> extends RunningJob<T> {
  /** For a callback, the jobs that it was enqueued `after`, in their order. Otherwise it is empty. The handles follow redrives. */
  readonly batch: JobHandle[];
  readonly failures: number;
  /** In a partitioned task, the key that the job was enqueued with, as text. */
  readonly partition?: string;
}

/** Give either `cron` or `every`. `data` may be left out if the task needs none. */
export type PeriodicOptions<Data> = {
  /** Five fields, such as `0 9 * * mon-fri`. */
  cron?: string;
  every?: number;
  /** A time zone such as `Europe/Berlin`; UTC by default. */
  tz?: string;
  /** How many jobs make up for runs that were missed; `one` by default. */
  missed?: 'skip' | 'one' | 'all';
  /** Tells the schedules of one task apart. */
  name?: string;
  /** Whether a job is added although the previous one has not ended; false by default. */
  overlap?: boolean;
} & (undefined extends Data ? { data?: Data } : { data: Data });

/** The search ends after six levels, so that it ends for recursive types too. */
type HasDate<T, Depth extends unknown[] = []> = 0 extends 1 & T
  ? false
  : T extends Date
    ? true
    : Depth['length'] extends 6
      ? false
      : T extends readonly (infer Item)[]
        ? HasDate<Item, [...Depth, 0]>
        : T extends object
          ? { [Key in keyof T]-?: HasDate<T[Key], [...Depth, 0]> }[keyof T]
          : false;

type DatesAsText<T, Depth extends unknown[] = []> = T extends Date
  ? string
  : Depth['length'] extends 6
    ? T
    : T extends object
      ? { [Key in keyof T]: DatesAsText<T[Key], [...Depth, 0]> }
      : T;

/** This type is `never`. The compiler's error about a use of it quotes the name of the property. */
type DateNeedsSchema = { 'a Date arrives as text: give the task a schema': true } & {
  'a Date arrives as text: give the task a schema': false;
};

/** A task without a schema. It cannot be used if its data contains a `Date` in a place where its type allows no string. */
export type JsonTask<Data, Result, Kind = QueueTask<Data, Result>> =
  true extends HasDate<Data> ? ([DatesAsText<Data>] extends [Data] ? Kind : DateNeedsSchema) : Kind;

// Without this, a declaration file exports all of its types.
export {};
