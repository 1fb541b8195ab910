package disque;

import java.util.Locale;

/**
 * What has become of a job, or of its latest redrive. Texts and the batch are null if the job has none.
 *
 * @param attempt the number of the running or the last failed attempt, or 0
 * @param error the last failure, with its stack trace
 * @param progress what the running attempt has reported
 * @param why a sentence that says why the job waits
 * @param batch the counts of a callback's members
 * @param isPartial whether a node that might know better did not answer
 */
public record JobStatus(
        String id,
        String queue,
        State state,
        int attempt,
        String error,
        String progress,
        String why,
        Batch batch,
        boolean isPartial) {

    /** The states of the manual. A job is UNKNOWN after its {@code keep}, and while its nodes are silent. */
    public enum State {
        PREPARED,
        DELAYED,
        WAITING,
        RUNNING,
        RETRYING,
        SUCCEEDED,
        FAILED,
        CANCELLED,
        EXPIRED,
        UNKNOWN;

        public boolean hasEnded() {
            return this == SUCCEEDED || this == FAILED || this == CANCELLED || this == EXPIRED;
        }
    }

    /** The members of a callback, and its descendants: the members at all levels. */
    public record Batch(Counts members, Counts descendants) {}

    /** How many jobs are in each state. */
    public record Counts(long open, long succeeded, long failed, long cancelled, long unknown) {
        public long total() {
            return open + succeeded + failed + cancelled + unknown;
        }

        private static Counts of(Fields shown, String prefix) {
            return new Counts(
                    shown.number(prefix + "open"),
                    shown.number(prefix + "succeeded"),
                    shown.number(prefix + "failed"),
                    shown.number(prefix + "cancelled"),
                    shown.number(prefix + "unknown"));
        }
    }

    static JobStatus unknown(String id, String queue, boolean isPartial) {
        return new JobStatus(id, queue, State.UNKNOWN, 0, null, null, null, null, isPartial);
    }

    /** Reads a reply to SHOW … GLOBAL BRIEF. */
    static JobStatus of(Fields shown) {
        return new JobStatus(
                shown.text("id"),
                shown.text("queue"),
                State.valueOf(shown.text("status").toUpperCase(Locale.ROOT)),
                (int) shown.number("attempt"),
                shown.text("error"),
                shown.text("progress"),
                shown.text("wait-text"),
                shown.has("members-open")
                        ? new Batch(Counts.of(shown, "members-"), Counts.of(shown, "descendants-"))
                        : null,
                shown.number("silent") > 0);
    }
}
