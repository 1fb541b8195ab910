import { EventEmitter } from 'node:events';

/** All durations are milliseconds. */
export interface DisqueOptions {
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
  /** Refuse it if the queue has so many. */
  maxLength?: number;
  /** Do not wait for copies. */
  asynchronous?: boolean;
  /** Wait until all copies are on disk. */
  sync?: boolean;
  /** Texts beside the body, which old servers leave out. */
  attributes?: Record<string, string>;
  /**
   * There is only one job with this key in the queue until it is over, or for `window`; adding another one resolves to its ID. Since that does
   * no harm, the job is sent again when the connection is lost.
   */
  key?: string;
  window?: number;
  /** Take the place of the job with this key, if no worker has it. */
  replace?: boolean;
  /** The nodes remember for so long how it ended; see `wait`. */
  keep?: number;
  /** Higher numbers go first: from -32768 to 32767. */
  priority?: number;
  /** Workers do the jobs of a group one after the other, in the order in which they were added. */
  group?: string;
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

export interface NackOptions {
  /** The token of the job: refused with STALE if another worker has got the job since. */
  token?: number;
  /** Deliver it again after so long. */
  delay?: number;
  reason?: string;
  /** No other try will help. Rejects with `Unsupported` if the server keeps no dead jobs. */
  dead?: boolean;
}

export interface Job {
  readonly id: string;
  readonly queue: string;
  readonly body: Buffer;
  /** The body as text. */
  readonly text: string;
  /** How often a worker gave it back. */
  readonly nacks: number;
  /** How often it was delivered again for other reasons, such as a worker that died. */
  readonly additionalDeliveries: number;
  /** 1 when it is delivered for the first time. */
  readonly attempt: number;
  /** Grows with each delivery in the job's group; 0 without a group. `ack` and `nack` show it to the server. */
  readonly token: number;
  readonly attributes: Record<string, string>;
  /** The body as JSON. */
  json(): any;
  ack(): Promise<number>;
  nack(options?: NackOptions): Promise<number>;
  working(options?: { lease?: number }): Promise<number>;
}

/**
 * A cluster of disque servers, or one server. It talks to the node that serves best and finds another when that one dies or leaves.
 * `nodes`: `host:port` or `disque://:password@host:port`, several with commas between or in an array.
 */
export class Disque {
  constructor(nodes?: string | string[], options?: DisqueOptions);
  /** Adds a job and resolves to its ID. Objects become JSON. Never sends a job twice: after `ReplyLost` nobody knows. */
  add(queue: string, body: string | Buffer | object, options?: AddOptions): Promise<string>;
  /**
   * Up to `count` jobs of the first queue that has any. `timeout`: how long to wait for one; 0 is not at all. `lease`: how long you need
   * at most, instead of the job's `retry`; servers before 0.2.0 refuse it.
   */
  fetch(
    queues: string | string[],
    options?: { count?: number; timeout?: number; lease?: number; signal?: AbortSignal },
  ): Promise<Job[]>;
  /** Jobs one after the other, until the signal aborts. */
  jobs(queues: string | string[], options?: { signal?: AbortSignal }): AsyncGenerator<Job, void, void>;
  /** The jobs are done. */
  ack(...ids: (string | string[])[]): Promise<number>;
  /** The job is done, and this came out. Who waits for it gets it from any node. */
  complete(id: string, result?: string | Buffer, options?: { token?: number }): Promise<number>;
  /** Waits until all these jobs have ended. What must be remembered for longer than a minute was added with `keep`. */
  wait(ids: string | string[], options?: { timeout?: number }): Promise<End[]>;
  /** Adds a job and waits for what its worker returns; undefined if nothing came in time. */
  call(queue: string, body: string | Buffer | object, options?: AddOptions): Promise<Buffer | undefined>;
  /** Ends jobs wherever they are; their workers learn of it when they ask for more time. */
  cancel(...ids: (string | string[])[]): Promise<number>;
  /** Gives jobs back that could not be done. */
  nack(ids: string | string[], options?: NackOptions): Promise<number>;
  /** Asks for more time for a job, `lease` or its `retry`; how much there is now. */
  working(id: string, options?: { lease?: number }): Promise<number>;
  /** Queues jobs now, whatever they wait for. */
  enqueue(...ids: (string | string[])[]): Promise<number>;
  /** How many jobs of a queue wait on one node. */
  length(queue: string): Promise<number>;
  /** All that a node knows about a job. */
  show(id: string): Promise<Record<string, unknown> | null>;
  /** All that a node knows about a queue. */
  queue(name: string): Promise<Record<string, unknown> | null>;
  /** Sends any command, once. Texts in the reply are buffers. */
  command(...words: (string | number | Buffer)[]): Promise<unknown>;
  close(): void;
}

export interface WorkerOptions extends DisqueOptions {
  /** How many jobs at a time. */
  concurrency?: number;
  /** How long handlers may go on after `stop`; what is under way then is given back. */
  grace?: number;
}

/**
 * Fetches jobs and hands them to functions. One that resolves has done its job; if it rejects, the job is given back. Leases are
 * renewed meanwhile. Emits `error` with the error and the job; without a listener errors go to the console.
 */
export class Worker extends EventEmitter {
  constructor(nodes?: string | string[], options?: WorkerOptions);
  /** Queues that were named first are served first. A text or buffer that the handler returns is the result for whoever waits. */
  handle(queues: string | string[], handler: (job: Job) => unknown): this;
  /** Surrounds each job, for logging, tracing and reports: call and await `next`. */
  around(hook: (job: Job, next: () => Promise<unknown>) => unknown): this;
  /** Works until `stop`, the signal, SIGTERM or SIGINT. */
  run(options?: { signal?: AbortSignal }): Promise<void>;
  stop(): void;
}

export class DisqueError extends Error {}
/** No node could be reached. Nothing was done. */
export class Unreachable extends DisqueError {}
/** The connection ended before the reply came: the command may have been done or not. */
export class ReplyLost extends DisqueError {}
/** The server refused a command; `code` is the first word of its reply, as NOREPL, OOM, MAXLEN, PAUSED, NOAUTH, BADID. */
export class Refused extends DisqueError {
  readonly code: string;
}
/** The server is too old for this. */
export class Unsupported extends DisqueError {}
/** Thrown by a handler: the job is to be delivered again, after `delay` ms if given. */
export class TryAgain extends Error {
  constructor(reason?: string, options?: { delay?: number });
  readonly delay?: number;
}
/** Thrown by a handler: no other try will help. */
export class GiveUp extends Error {}
