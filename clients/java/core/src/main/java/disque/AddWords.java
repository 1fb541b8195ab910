package disque;

import java.security.SecureRandom;
import java.util.ArrayList;
import java.util.Base64;
import java.util.List;
import java.util.Map;
import java.util.TreeMap;

/** Turns options into the words of ADDJOB, which ADDJOBS, ACKJOB … THEN and CRON share. */
final class AddWords {
    static final int TASK_FORMAT = 1;
    static final String RESEND_PREFIX = "disque-resend:";
    private static final SecureRandom RANDOM = new SecureRandom();

    /** How an option's value is stored and sent. */
    enum Kind {
        MILLIS,
        NUMBER,
        TEXT,
        FLAG
    }

    /** `unset` is the value that gives a job the server's default instead of that of tasks. */
    record Option(String keyword, Kind kind, String unset) {
        Option(String keyword, Kind kind) {
            this(keyword, kind, null);
        }
    }

    static final Map<String, Option> OPTIONS = new TreeMap<>(Map.ofEntries(
            Map.entry("delay", new Option("DELAY", Kind.MILLIS)),
            Map.entry("retry", new Option("RETRY", Kind.MILLIS, "5m")),
            Map.entry("ttl", new Option("TTL", Kind.MILLIS)),
            Map.entry("window", new Option("WINDOW", Kind.MILLIS)),
            Map.entry("keep", new Option("KEEP", Kind.MILLIS, "0")),
            Map.entry("max_wait", new Option("MAXWAIT", Kind.MILLIS)),
            Map.entry("at", new Option("AT", Kind.NUMBER)),
            Map.entry("replicate", new Option("REPLICATE", Kind.NUMBER)),
            Map.entry("max_len", new Option("MAXLEN", Kind.NUMBER)),
            Map.entry("priority", new Option("PRIORITY", Kind.NUMBER)),
            Map.entry("max_deliveries", new Option("MAXDELIVERIES", Kind.NUMBER, "0")),
            Map.entry("cost", new Option("COST", Kind.NUMBER)),
            Map.entry("sync", new Option("SYNC", Kind.FLAG)),
            Map.entry("replace", new Option("REPLACE", Kind.FLAG)),
            Map.entry("rerun", new Option("RERUN", Kind.FLAG)),
            Map.entry("if_succeeded", new Option("IFSUCCEEDED", Kind.FLAG)),
            Map.entry("key", new Option("DEDUP", Kind.TEXT)),
            Map.entry("group", new Option("GROUP", Kind.TEXT)),
            Map.entry("backoff", new Option("BACKOFF", Kind.TEXT, "default"))));

    private AddWords() {}

    static List<Object> addJob(NewJob job, JobOptions options, int timeoutMillis) {
        var words = new ArrayList<Object>(List.of("ADDJOB", job.queue(), job.body(), timeoutMillis));
        words.addAll(of(options));
        return words;
    }

    /** Returns the marker and the options. */
    static List<Object> of(JobOptions options) {
        if (options.number("ttl") > 0 && options.number("delay") > 0) {
            // The server counts this TTL from the command, and a task's counts from the end of its delay.
            options = options.with("ttl", options.number("ttl") + options.number("delay"));
        }
        if (options.isAtMostOnce() && !options.has("replicate")) {
            options = options.replicate(1);
        }
        var words = new ArrayList<Object>(List.of("TASKFORMAT", TASK_FORMAT));
        words.addAll(plain(options));
        if (!options.list("after").isEmpty()) {
            words.addAll(List.of("AFTER", options.list("after").size()));
            words.addAll(options.list("after"));
        }
        options.attributes().forEach((name, value) -> words.addAll(List.of("ATTR", name, value)));
        return words;
    }

    /** Returns the options of {@link #OPTIONS}, always in the same order. */
    static List<Object> plain(JobOptions options) {
        var words = new ArrayList<>();
        OPTIONS.forEach((name, option) -> {
            Object value = options.values().get(name);
            if (value == null) {
                if (option.unset != null && options.values().containsKey(name)) {
                    words.addAll(List.of("DEFAULT", option.keyword, option.unset));
                }
            } else if (option.kind != Kind.FLAG) {
                words.addAll(List.of(
                        option.keyword, option.kind == Kind.MILLIS ? Durations.word(options.number(name)) : value));
            } else if (value.equals(true)) {
                words.add(option.keyword);
            }
        });
        return words;
    }

    /** Returns 16 random characters. */
    static String token() {
        var bytes = new byte[12];
        RANDOM.nextBytes(bytes);
        return Base64.getUrlEncoder().encodeToString(bytes);
    }
}
