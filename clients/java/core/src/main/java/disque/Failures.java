package disque;

import java.io.PrintWriter;
import java.io.StringWriter;
import java.util.regex.Pattern;

/** Writes the text that the server stores of a failure: one line, and then the stack trace. */
final class Failures {
    private static final int LONGEST = 4096;
    /** The server shortens a longer text further, so this only bounds the request. */
    private static final int LONGEST_SENT = 64 * 1024;

    private static final int MOST_CAUSES = 100;
    private static final Pattern LIBRARY_FRAMES = Pattern.compile(
            "(?m)(?:^\\t+at (?:java|jdk|disque|org.(?:springframework|hibernate|apache)|io.micrometer)\\..*\\R){1,99}");

    private Failures() {}

    static String describe(Throwable failure) {
        try {
            var trace = new StringWriter();
            failure.printStackTrace(new PrintWriter(trace));
            String text = line(failure) + "\n" + trace;
            text = text.length() > LONGEST ? LIBRARY_FRAMES.matcher(text).replaceAll("\t...\n") : text;
            int half = LONGEST_SENT / 2;
            return text.length() > LONGEST_SENT
                    ? text.substring(0, half) + "\n\t...\n" + text.substring(text.length() - half)
                    : text;
        } catch (RuntimeException | StackOverflowError _) {
            return failure.getClass().getName();
        }
    }

    /** Returns {@code ERROR (caused by ROOT CAUSE)}, by which the dashboard groups failures. */
    static String line(Throwable failure) {
        Throwable root = failure;
        for (int depth = 0; root.getCause() != null && depth < MOST_CAUSES; depth++) {
            root = root.getCause();
        }
        return name(failure) + (root == failure ? "" : " (caused by " + name(root) + ")");
    }

    private static String name(Throwable error) {
        String type = error.getClass().isAnonymousClass()
                ? error.getClass().getName()
                : error.getClass().getSimpleName();
        return error.getMessage() == null
                ? type
                : type + ": " + error.getMessage().replaceAll("\\s*\\R\\s*", " ");
    }
}
