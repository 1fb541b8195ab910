package disque;

/** The command was sent and its reply is missing, so it may have taken effect. After an enqueue, the job may exist. */
public final class ReplyLostException extends DisqueException {
    ReplyLostException(DisqueException cause) {
        super("the reply of disque is lost, so the command may have taken effect: " + cause.getMessage(), cause);
    }
}
