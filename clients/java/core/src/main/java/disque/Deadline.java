package disque;

import java.time.Duration;

/** A moment on the monotonic clock. */
record Deadline(long nanos) {
    private static final Duration LONGEST = Duration.ofDays(36_500);

    static Deadline after(Duration time) {
        return new Deadline(System.nanoTime() + (time.compareTo(LONGEST) > 0 ? LONGEST : time).toNanos());
    }

    static Deadline afterMillis(long millis) {
        return after(Duration.ofMillis(millis));
    }

    boolean hasPassed() {
        return nanos - System.nanoTime() <= 0;
    }

    /** Returns at least 1, because sockets and the server take 0 for no limit. */
    int millisLeft() {
        return Math.clamp(Math.ceilDiv(nanos - System.nanoTime(), 1_000_000), 1, Integer.MAX_VALUE);
    }

    int millisLeft(int most) {
        return Math.min(millisLeft(), most);
    }
}
