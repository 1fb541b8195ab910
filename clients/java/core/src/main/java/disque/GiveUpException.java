package disque;

/** Thrown by a task to dead-letter its job at once. */
public class GiveUpException extends RuntimeException {
    public GiveUpException(String reason) {
        super(reason);
    }

    public GiveUpException(String reason, Throwable cause) {
        super(reason, cause);
    }
}
