package disque;

import java.time.Duration;
import java.time.ZoneId;
import java.util.ArrayList;
import java.util.List;
import java.util.Locale;

/** When a periodic task runs. It is immutable. */
public final class Schedule {
    /** A schedule whose jobs can pile up stops adding them at so many. */
    private static final int MOST_WAITING = 1000;

    /** What makes up for the ticks that an outage has missed: no job, one job, or a job for each. */
    public enum Missed {
        SKIP,
        ONE,
        ALL
    }

    private final String name;
    private final List<Object> timing;
    private final boolean isFrequent;
    private final ZoneId zone;
    private final boolean mayOverlap;
    private final Missed missed;

    private Schedule(
            String name, List<Object> timing, boolean isFrequent, ZoneId zone, boolean mayOverlap, Missed missed) {
        this.name = name;
        this.timing = timing;
        this.isFrequent = isFrequent;
        this.zone = zone;
        this.mayOverlap = mayOverlap;
        this.missed = missed;
    }

    /** Takes the server's five fields, such as {@code 0 9 * * mon-fri}, or an abbreviation such as {@code @daily}. */
    public static Schedule cron(String expression) {
        String[] fields = expression.strip().split("\\s+");
        if (fields.length != (fields[0].startsWith("@") ? 1 : 5)) {
            throw new IllegalArgumentException(
                    "\"" + expression + "\" must have five fields, from the minute to the weekday");
        }
        return new Schedule(
                "", List.of(String.join(" ", fields)), !fields[0].matches("@.*|\\d+"), null, false, Missed.ONE);
    }

    public static Schedule every(Duration interval) {
        long millis = Durations.millis("the interval", interval);
        if (millis < 1000) {
            throw new IllegalArgumentException("the interval of a schedule must be a second or more");
        }
        return new Schedule(
                "", List.of("EVERY", Durations.word(millis)), interval.toHours() < 1, null, false, Missed.ONE);
    }

    /** Names the schedule, which each of several schedules of one task needs. */
    public Schedule named(String own) {
        return new Schedule(own, timing, isFrequent, zone, mayOverlap, missed);
    }

    /** Sets the time zone; UTC by default. */
    public Schedule zone(ZoneId place) {
        return new Schedule(name, timing, isFrequent, place, mayOverlap, missed);
    }

    /** Adds a job at each tick, even if the previous one is unfinished. */
    public Schedule overlapping() {
        return new Schedule(name, timing, isFrequent, zone, true, missed);
    }

    public Schedule missed(Missed rule) {
        return new Schedule(name, timing, isFrequent, zone, mayOverlap, rule);
    }

    String name() {
        return name;
    }

    /** Returns the words of CRON SET, without QUEUE. */
    List<Object> words(NewJob job) {
        var words = new ArrayList<>(timing);
        if (zone != null) {
            words.addAll(List.of("TZ", zone.getId().equals("Z") ? "UTC" : zone.getId()));
        }
        words.addAll(List.of("BODY", job.body(), "MISSED", missed.name().toLowerCase(Locale.ROOT)));
        String fullName = "disque-task:" + job.queue() + (name.isEmpty() ? "" : ":" + name);
        JobOptions options = job.options();
        if (missed == Missed.ALL && options.isAtMostOnce()) {
            throw new IllegalArgumentException("a schedule that makes up for all ticks needs a lease above 0");
        }
        if (mayOverlap || missed == Missed.ALL) {
            options = options.with("max_len", MOST_WAITING);
        }
        if (!mayOverlap) {
            options = missed == Missed.ALL ? options.group(fullName) : options.key(fullName);
        }
        if (isFrequent && !options.has("backoff")) {
            // Ticks are skipped while a job waits for its retry.
            words.addAll(List.of("DEFAULT", "BACKOFF", "1s..1m"));
        }
        words.addAll(AddWords.of(options));
        return words;
    }
}
