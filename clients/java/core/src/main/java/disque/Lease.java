package disque;

import java.time.Duration;
import java.util.ArrayList;
import java.util.List;
import java.util.Set;
import java.util.concurrent.atomic.AtomicBoolean;
import org.slf4j.Logger;
import org.slf4j.LoggerFactory;

/** Renews the lease of a running job, which is also how the worker learns of a cancellation. */
final class Lease {
    /** Only WORKING returns the lease, which may be a second, so the first renewal is early. */
    private static final int FIRST_MILLIS = 300;
    /** A cancellation is noticed within this time. */
    private static final int LONGEST_MILLIS = 3000;

    private static final long DEFAULT_SECONDS = 60;
    private static final Logger LOG = LoggerFactory.getLogger(Worker.class);

    private final Cluster cluster;
    private final JobContext job;
    private final AtomicBoolean isRenewing = new AtomicBoolean();
    private volatile Deadline due = Deadline.afterMillis(FIRST_MILLIS);
    private volatile Deadline progressDue = Deadline.after(Duration.ZERO);
    /** Is null until the server has named it. */
    private volatile Long seconds;

    private volatile boolean isOver;
    private boolean hasWarned;

    Lease(Cluster cluster, JobContext job) {
        this.cluster = cluster;
        this.job = job;
    }

    static boolean isOver(RefusedException refusal) {
        return Set.of("CANCELLED", "ACKED", "STALE").contains(refusal.code()) && !refusal.isAboutASilentNode();
    }

    /** Returns true if the caller must now call {@link #renew}. */
    boolean claimRenewal() {
        boolean hasProgress = job.unsentProgress().get() != null && progressDue.hasPassed();
        return !isOver && (due.hasPassed() || hasProgress) && isRenewing.compareAndSet(false, true);
    }

    void renew() {
        try {
            synchronized (this) {
                if (!isOver) {
                    ask();
                }
            }
        } finally {
            progressDue = Deadline.afterMillis(FIRST_MILLIS);
            isRenewing.set(false);
        }
    }

    synchronized boolean isAtMostOnce() {
        if (seconds == null && !isOver) {
            ask();
        }
        return seconds != null && seconds == 0;
    }

    /** Ends the renewals. One that arrived after the job's NACK would lease it again. */
    synchronized void end() {
        isOver = true;
    }

    private void ask() {
        var words = new ArrayList<Object>(List.of("WORKING", job.id(), "TOKEN", job.token()));
        if (seconds != null && seconds > 0) {
            // Only this form renews a lease for more than twelve hours, or half of the TTL.
            words.addAll(List.of("FOR", seconds));
        }
        if (job.unsentProgress().getAndSet(null) instanceof String progress) {
            words.addAll(List.of("PROGRESS", progress));
        }
        due = Deadline.afterMillis(FIRST_MILLIS);
        try {
            Long granted = (Long) cluster.call(
                    Call.of(Deadline.after(Jobs.DEFAULT_TIMEOUT), words).unlimited(0));
            seconds = seconds == null ? granted : seconds;
            due = Deadline.afterMillis(granted == 0 ? LONGEST_MILLIS : Math.min(granted * 1000 / 3, LONGEST_MILLIS));
        } catch (RefusedException refusal) {
            if (isOver(refusal)) {
                isOver = true;
                job.stop(refusal.code().equals("CANCELLED") ? StopReason.CANCELLED : StopReason.LEASE_LOST);
            } else if (refusal.code().equals("TOOLATE") && seconds == null) {
                seconds = DEFAULT_SECONDS;
            } else {
                warn(refusal);
            }
        } catch (DisqueException failure) {
            warn(failure);
        }
    }

    private void warn(DisqueException failure) {
        if (!hasWarned) {
            hasWarned = true;
            LOG.warn("the lease of job {} of {} is not renewed: {}", job.id(), job.queue(), failure.getMessage());
        }
    }
}
