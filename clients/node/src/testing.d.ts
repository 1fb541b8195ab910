import type { AddOptions, Json, Task, Worker } from './index.js';

export interface ServerOptions {
  /** By default the environment variable `DISQUE_SERVER`, or `disque-server` from the PATH. */
  program?: string;
  /** Further arguments, such as `['--appendonly', 'yes']`. The log must stay on standard output. */
  args?: string[];
  /** How many milliseconds the start may take. */
  timeout?: number;
}

export interface TemporaryServer extends AsyncDisposable {
  /** `host:port`, for `Disque` and `Worker`. */
  readonly address: string;
  readonly port: number;
  readonly dir: string;
  /** Ends the server and removes its directory. This also happens when the process exits. */
  stop(): Promise<void>;
}

/** Starts an empty server on a free port of the loopback interface. */
export function startServer(options?: ServerOptions): Promise<TemporaryServer>;

export interface CaptureOptions {
  /** The worker whose tasks and `around` hooks run the jobs. Without one, jobs are only recorded. */
  worker?: Worker | Worker[];
  /** Runs each job at once: `enqueue` resolves when the job has run, and rejects with its error. */
  eager?: boolean;
}

export interface CapturedJob {
  readonly id: string;
  readonly queue: string;
  /** The data after its way through JSON. */
  readonly data: unknown;
  /** With the names of `add`. */
  readonly options: AddOptions;
}

export interface Capture extends Disposable {
  /** All jobs so far, oldest first, including those that have run. */
  readonly enqueued: CapturedJob[];
  /** The data of the jobs of one task. */
  dataOf<Data>(task: Task<Data, unknown> | string): Json<Data>[];
  /** Runs the waiting jobs one by one, and those that they enqueue. It ignores delays, retries nothing, and rejects with the first error. */
  run(): Promise<void>;
  /** Lets tasks reach the server again. */
  restore(): void;
}

/** Records the jobs of all tasks in this process instead of sending them, until `restore`. Of `Disque`, only `enqueue` and `cancel` of these jobs are affected. */
export function capture(options?: CaptureOptions): Capture;
