package disque;

/** The awaited job has no result: it has ended longer ago than its {@code keep}, or its result could not be stored. */
public final class NoResultException extends DisqueException {
    NoResultException(String message, Throwable cause) {
        super(message, cause);
    }
}
