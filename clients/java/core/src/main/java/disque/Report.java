package disque;

import java.time.Duration;
import java.util.ArrayList;
import java.util.List;
import java.util.Objects;
import java.util.Set;
import org.slf4j.Logger;
import org.slf4j.LoggerFactory;
import org.slf4j.MDC;

/** Runs an attempt, and tells the server how it has ended. */
record Report(Cluster cluster, Attempt<?> attempt, Lease lease) {
    /** How long a report is repeated through an outage. After that, the lease ends and the job runs again. */
    private static final Duration PATIENCE = Duration.ofMinutes(1);

    private static final int PAUSE_MILLIS = 200;
    private static final Logger LOG = LoggerFactory.getLogger(Worker.class);

    void run() {
        JobContext job = attempt.job;
        try (var _ = MDC.putCloseable("disque.job", job.id());
                var _ = MDC.putCloseable("disque.task", job.task())) {
            try {
                runAndSend();
            } catch (DisqueException failure) {
                LOG.warn(
                        "the end of job {} of {} is not reported, so it may run again: {}",
                        job.id(),
                        job.queue(),
                        failure.getMessage());
            }
        }
    }

    private void runAndSend() {
        Worker.Performed performed;
        try {
            performed = attempt.perform();
        } catch (Throwable failure) {
            Thread.interrupted();
            fail(failure);
            return;
        }
        Thread.interrupted();
        succeed(performed);
    }

    /** Is sent even after a cancellation, so that the server can cancel the members of a returned callback. */
    private void succeed(Worker.Performed performed) {
        NewJob successor = performed.successor();
        var words = new ArrayList<Object>(
                List.of("ACKJOB", attempt.job.id(), "TOKEN", attempt.job.token(), "RESULT", performed.result()));
        if (successor != null) {
            words.add("THEN");
            words.addAll(AddWords.addJob(
                    successor,
                    successor.options(),
                    ServerStore.replicationMillis(Deadline.after(Jobs.DEFAULT_TIMEOUT))));
        }
        try {
            send(words);
        } catch (RefusedException refusal) {
            if (successor == null) {
                throw refusal;
            }
            String reason = "the successor was refused: " + refusal.getMessage();
            fail(
                    isShortage(refusal)
                            ? new Admission.WaitException(reason, Duration.ZERO, null)
                            : new DisqueException(reason, null));
        }
    }

    private void fail(Throwable failure) {
        JobContext job = attempt.job;
        StopReason stop = attempt.stoppedBy();
        if (stop == StopReason.LEASE_LOST) {
            LOG.warn("job {} of {} has lost its lease, and is left to its next worker", job.id(), job.queue());
            return;
        }
        Duration wait = switch (failure) {
            case Throwable _ when stop == StopReason.SHUTDOWN -> Duration.ZERO;
            case SnoozeException snooze -> snooze.delay();
            case Admission.WaitException own -> own.delay;
            default -> null;
        };
        // A job with a lease of 0 cannot return to its queue.
        List<Object> options = lease.isAtMostOnce()
                ? List.of("DEAD")
                : wait == null ? optionsAfter(failure) : List.of("NOCOUNT", "DELAY", word(wait));
        lease.end();
        String state = nack(Failures.describe(failure), options);
        if (state.equals("dead") || state.equals("already-dead")) {
            LOG.error("job {} of {} is dead-lettered after attempt {}", job.id(), job.queue(), job.attempt(), failure);
            attempt.runFailureHook(failure);
        } else if (stop == StopReason.CANCELLED || state.equals("cancelled")) {
            LOG.info("job {} of {} is cancelled", job.id(), job.queue());
        } else if (wait == null) {
            LOG.warn("attempt {} of job {} of {} has failed", job.attempt(), job.id(), job.queue(), failure);
        } else if (!(failure instanceof SnoozeException) && (job.delivery().returns() == 0 || stop != null)) {
            LOG.warn("job {} returns to {}: {}", job.id(), job.queue(), Failures.line(failure));
        }
    }

    private static List<Object> optionsAfter(Throwable failure) {
        return switch (failure) {
            case GiveUpException _ -> List.of("DEAD");
            case TryAgainException again -> List.of("DELAY", word(again.delay()));
            default -> List.of();
        };
    }

    private static String word(Duration delay) {
        return Durations.word(Durations.millis("the delay", delay));
    }

    private String nack(String reason, List<Object> options) {
        var words = new ArrayList<Object>(
                List.of("NACK", attempt.job.id(), "TOKEN", attempt.job.token(), "WITHSTATE", "REASON", reason));
        words.addAll(options);
        return Objects.requireNonNullElse(Fields.decode(send(words)), "stale");
    }

    /** Returns null if the job is no longer this worker's, or if an earlier sending has taken effect. */
    private Object send(List<Object> words) {
        Deadline end = Deadline.after(PATIENCE);
        while (true) {
            try {
                return cluster.call(
                        Call.of(Deadline.after(Jobs.DEFAULT_TIMEOUT), words).background());
            } catch (RefusedException refusal) {
                if (Lease.isOver(refusal) || refusal.code().equals("NOJOB")) {
                    return null;
                }
                if (end.hasPassed()
                        || !(isShortage(refusal) || refusal.isAboutASilentNode() || refusal.isAboutTheNode())) {
                    throw refusal;
                }
            } catch (DisqueException failure) {
                if (end.hasPassed() || cluster.isClosed()) {
                    throw failure;
                }
            }
            Threads.pause(PAUSE_MILLIS);
        }
    }

    private static boolean isShortage(RefusedException refusal) {
        return Set.of("OOM", "FULL", "MISCONF", "NOREPL").contains(refusal.code());
    }
}
