// What can go wrong, as classes.

'use strict';

/** Everything that this package throws. */
class DisqueError extends Error {
  get name() {
    return this.constructor.name;
  }
}

/** No node could be reached. Nothing was done. */
class Unreachable extends DisqueError {}

/** The connection ended before the reply came: the command may have been done or not. After `add` the job may be there. */
class ReplyLost extends DisqueError {}

/** The server refused a command. `code` is the first word of its reply, as NOREPL, OOM, MAXLEN, PAUSED, NOAUTH, BADID. */
class Refused extends DisqueError {
  constructor(text) {
    const code = text.split(' ', 1)[0];
    super(code === 'NOAUTH' ? `${text} Put the login into the URL, as in disque://user:password@host` : text);
    this.code = /^[A-Z]+$/.test(code) ? code : 'ERR';
    if (code === 'LIMITED') this.retryAfter = Number(/retry in (\d+) ms/.exec(text)?.[1] ?? 0);
  }
}

/** A node of the cluster is too old for this. */
class Unsupported extends DisqueError {}

/** Thrown by a handler: the job is to be delivered again, after `delay` milliseconds if given. Only a `cause` is logged. */
class TryAgain extends Error {
  constructor(reason, options) {
    super(reason ?? '', options ?? undefined);
    this.delay = options?.delay ?? undefined;
  }
}

/** Like `TryAgain`, but no failure is counted towards `maxDeliveries`, and the default delay is one second. */
class Snooze extends TryAgain {}

/** Thrown by a handler: no other try will help. The job goes to the dead ones. */
class GiveUp extends Error {}

/** The job of `call` or of a task ended without being acknowledged. `error` is the last error of a task's dead letter. */
class JobFailed extends DisqueError {
  constructor(id, reason, error) {
    super(`job ${id} ended without success: ${reason}${error ? `: ${error.split('\n', 1)[0]}` : ''}`);
    this.error = error;
    this.id = id;
    this.reason = reason;
  }
}

const ABORT_MESSAGES = {
  cancelled: 'the job was cancelled',
  'lease-lost': 'the lease of the job was lost, and another worker may have it',
  'time-limit': 'the job exceeded its time limit',
  shutdown: 'the worker is shutting down',
};

/** The `reason` of `job.signal`. */
class JobAborted extends DisqueError {
  constructor(reason) {
    super(ABORT_MESSAGES[reason]);
    this.reason = reason;
  }
}

/** Shown to hooks and listeners for a job whose process has died. `isCounted` is false if the job is not known to be the cause. */
class ProcessDied extends DisqueError {
  constructor(message, isCounted) {
    super(message);
    this.isCounted = isCounted;
  }
}

/** The server could not store what a handler returned. The job was acknowledged without a result. */
class ResultDiscarded extends DisqueError {}

/** A task has succeeded, but its result was too large, was not JSON, or was evicted. */
class NoResult extends DisqueError {}

/** No node remembers the job of a task: it has ended longer ago than its `keep` time, or it never existed. */
class ResultExpired extends NoResult {}

/** The job of `call` or of a task has not ended within the timeout. It may still run. */
class TimedOut extends DisqueError {}

/** The transaction of `prepared` committed, but the job could not be enqueued. If the `cause` is `JobFailed`, add the job again. */
class CommitUnconfirmed extends DisqueError {
  constructor(id, result, cause) {
    super(`the transaction committed, but job ${id} could not be enqueued: ${cause instanceof JobFailed ? `it had already ended (${cause.reason}), so add it again` : cause.message}`, { cause });
    this.id = id;
    this.result = result;
  }
}

module.exports = {
  DisqueError,
  Unreachable,
  ReplyLost,
  Refused,
  Unsupported,
  TryAgain,
  Snooze,
  GiveUp,
  JobFailed,
  JobAborted,
  ProcessDied,
  ResultDiscarded,
  NoResult,
  ResultExpired,
  TimedOut,
  CommitUnconfirmed,
};

// A minifier renames the classes, and their names are stored in the errors of jobs.
for (const [name, type] of Object.entries(module.exports)) Object.defineProperty(type, 'name', { value: name });
