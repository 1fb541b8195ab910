package disque;

/** The awaited job was dead-lettered or cancelled, or has expired. */
public final class JobFailedException extends DisqueException {
    private final JobStatus status;

    JobFailedException(JobStatus status) {
        super(
                "the job %s has ended as %s%s"
                        .formatted(status.id(), status.state(), status.error() == null ? "" : ": " + status.error()),
                null);
        this.status = status;
    }

    /** Returns how the job has ended, with its last error. */
    public JobStatus status() {
        return status;
    }
}
