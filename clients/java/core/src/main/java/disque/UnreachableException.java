package disque;

/** No node has answered, and the command has had no effect. */
public final class UnreachableException extends DisqueException {
    UnreachableException(String message) {
        super(message, null);
    }
}
