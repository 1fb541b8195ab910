package disque;

import java.time.Duration;
import java.time.format.DateTimeParseException;
import java.util.Map;
import java.util.Objects;
import java.util.regex.Pattern;

/** Reads the durations of annotations, and writes those of commands. */
public final class Durations {
    private static final Pattern PART = Pattern.compile("(\\d{1,12})(ms|s|m|h|d)");
    private static final Map<String, Long> UNITS =
            Map.of("ms", 1L, "s", 1000L, "m", 60_000L, "h", 3_600_000L, "d", 86_400_000L);
    private static final Duration LONGEST = Duration.ofSeconds(Integer.MAX_VALUE);

    private Durations() {}

    /** Reads a duration such as {@code 500ms}, {@code 1h30m} or {@code PT5M}. Only 0 needs no unit. */
    public static Duration parse(String text) {
        if (text.matches("0|(" + PART + ")+")) {
            return PART.matcher(text)
                    .results()
                    .map(part ->
                            Duration.ofMillis(UNITS.get(part.group(2))).multipliedBy(Long.parseLong(part.group(1))))
                    .reduce(Duration.ZERO, Duration::plus);
        }
        try {
            return Duration.parse(text);
        } catch (DateTimeParseException _) {
            throw new IllegalArgumentException(
                    "\"" + text + "\" is no duration. Write it with a unit, as in 500ms, 30s, 5m, 2h or 1d");
        }
    }

    /** Returns whole milliseconds. It rounds up, because 0 has a meaning of its own for most options. */
    static long millis(String name, Duration time) {
        if (Objects.requireNonNull(time, name).isNegative() || time.compareTo(LONGEST) > 0) {
            throw new IllegalArgumentException(name + " must be from 0 to 68 years, and is " + time);
        }
        return time.plusNanos(999_999).toMillis();
    }

    static Duration positive(String name, Duration time) {
        if (millis(name, time) == 0) {
            throw new IllegalArgumentException(name + " must be above 0");
        }
        return time;
    }

    static String word(long millis) {
        return millis + "ms";
    }
}
