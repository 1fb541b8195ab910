package disque;

import java.time.Duration;

/** Thrown by a task to run its job again later, without using up an attempt. */
public final class SnoozeException extends TryAgainException {
    public SnoozeException(Duration delay) {
        super(delay);
    }

    public SnoozeException(Duration delay, Throwable cause) {
        super(delay, cause);
    }
}
