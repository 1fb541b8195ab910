package disque;

/** A call to disque has failed. The subclasses say what has become of it. */
public class DisqueException extends RuntimeException {
    DisqueException(String message, Throwable cause) {
        super(message, cause);
    }
}
