export interface TakeOptions {
  /** What the call uses of `costRate`; 1 by default. */
  cost?: number;
  /** The longest wait to accept, in milliseconds; 0 by default. */
  within?: number;
}

/** A limit's own values and its use. */
export interface Limit {
  name: string;
  /** Such as `5/30s`, or null if unlimited. */
  rate: string | null;
  costRate: string | null;
  /** 0 if unlimited. */
  inFlight: number;
  /** In milliseconds. */
  burst: number;
  weight: number;
  /** The names whose `limit` it is. */
  tasks: string[];
  /** What `rate` has saved up, or owes if negative. */
  rateLevel: number;
  /** The same for `costRate`. */
  costLevel: number;
  /** The calls that workers are running. */
  running: number;
  /** About how many calls jobs and `takeLimit` have made in the last minute. */
  calls: number;
  /** The cost of those calls. */
  cost: number;
  /** How many queues run calls, have done so in that minute, or wait. */
  activeQueues: number;
  waitingQueues: number;
  /** The 100 active queues that have used the most. */
  queues: LimitQueue[];
}

/** One queue's use of a limit. */
export interface LimitQueue {
  name: string;
  running: number;
  calls: number;
  cost: number;
  /** Whether a worker has asked for its jobs in vain. */
  waiting: boolean;
}
