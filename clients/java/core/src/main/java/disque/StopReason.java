package disque;

/** Why the worker has interrupted a job's thread. */
public enum StopReason {
    /** Someone has cancelled the job. */
    CANCELLED,
    /** The job has ended, or may be with another worker. */
    LEASE_LOST,
    /** The attempt has taken longer than its time limit, and fails. */
    TIME_LIMIT,
    /** The grace period of a shutdown has ended. The job returns to its queue, and uses up no attempt. */
    SHUTDOWN
}
