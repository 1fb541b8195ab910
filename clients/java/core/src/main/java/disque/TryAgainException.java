package disque;

import java.time.Duration;

/** Thrown by a task to fail the attempt, and to choose the delay before the next one. */
public class TryAgainException extends RuntimeException {
    private final Duration delay;

    public TryAgainException(Duration delay) {
        this(delay, null);
    }

    public TryAgainException(Duration delay, Throwable cause) {
        super("the task has asked for a retry in " + Durations.word(Durations.millis("the delay", delay)), cause);
        this.delay = delay;
    }

    public Duration delay() {
        return delay;
    }
}
