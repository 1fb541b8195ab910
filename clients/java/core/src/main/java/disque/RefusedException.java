package disque;

import java.util.Set;

/** The server has answered with an error. The manual's page of error codes explains each. */
public final class RefusedException extends DisqueException {
    RefusedException(String message) {
        super(message, null);
    }

    /** Returns the first word of the error, such as {@code NOREPL}. */
    public String code() {
        return getMessage().split(" ", 2)[0];
    }

    boolean isAboutTheNode() {
        return Set.of("LEAVING", "LOADING", "MISCONF").contains(code())
                || code().equals("NOREPL") && getMessage().matches(".*(I'm leaving|No other node).*");
    }

    boolean isAboutConnections() {
        return getMessage().contains("max number of clients");
    }

    /** Returns whether the command itself is at fault, so that repeating it cannot help. */
    boolean isAboutTheCommand() {
        return code().equals("BADID")
                || code().equals("ERR")
                        && !isAboutConnections()
                        && !getMessage().matches(".*(too old|spilled body).*");
    }

    boolean isAboutAccess() {
        return Set.of("NOAUTH", "WRONGPASS", "NOPERM", "DENIED").contains(code());
    }

    /** Returns whether another node was silent, so that the command is safe to repeat. */
    boolean isAboutASilentNode() {
        return code().equals("PARTIAL")
                || code().equals("STALE") && getMessage().contains("did not answer");
    }
}
