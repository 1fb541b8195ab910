import type { Backoff } from './index.js';

/** The fields of QCONF. A duration is milliseconds, or text with a unit such as `10s`. */
export interface Policy {
  pause?: 'none' | 'in' | 'out' | 'all';
  retry?: number | string;
  ttl?: number | string;
  replicate?: number | 'default';
  backoff?: Backoff;
  maxDeliveries?: number;
  deadQueue?: string;
  deadTtl?: number | string;
  deadExpired?: boolean;
  workingLimit?: number | string;
  keep?: number | string;
  keepBody?: boolean;
  order?: 'fifo' | 'lifo';
  aging?: number | string;
  /** Such as `100/s` or `5/30s`. */
  rate?: string;
  /** The rate of the jobs' costs, such as `600000/m`. */
  costRate?: string;
  /** For how long an idle queue may save up its rates. */
  burst?: number | string;
  /** The name of a shared limit, whose policy this queue draws on too. */
  limit?: string;
  /** The size of a customer's or a task's part of a limit, beside those of the others. */
  weight?: number;
  inFlight?: number;
  groupInFlight?: number;
  groupOrder?: 'soft' | 'strict';
  fair?: boolean;
  maxLength?: number;
  maxBytes?: number | string;
  overflow?: 'reject' | 'drop-oldest' | 'drop-newest' | 'drop-expiring' | 'dead';
  idleDelete?: number | string;
  tenantMaxJobs?: number;
  tenantMaxBytes?: number | string;
  tenantRate?: string;
  tenantMaxConnections?: number;
}
