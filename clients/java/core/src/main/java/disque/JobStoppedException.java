package disque;

/** A job was told to stop. Its cause is whatever the task has thrown after the interrupt. */
public final class JobStoppedException extends RuntimeException {
    private final StopReason reason;

    JobStoppedException(StopReason reason, Throwable cause) {
        super(
                reason == StopReason.TIME_LIMIT
                        ? "the job has exceeded its time limit"
                        : "the job was stopped: " + reason,
                cause);
        this.reason = reason;
    }

    public StopReason reason() {
        return reason;
    }
}
