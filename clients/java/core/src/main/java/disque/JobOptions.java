package disque;

import static java.nio.charset.StandardCharsets.UTF_8;

import java.time.Duration;
import java.time.Instant;
import java.util.Arrays;
import java.util.Collection;
import java.util.Collections;
import java.util.LinkedHashMap;
import java.util.List;
import java.util.Map;
import java.util.TreeSet;

/**
 * The options of a job. It is immutable, so each method returns a copy, as in {@code new
 * JobOptions().key("order-17").delay(Duration.ofMinutes(5))}. They override those of the {@link Task}.
 */
public final class JobOptions {
    private static final int LONGEST_NAME = 1024;
    private static final int MOST_ATTRIBUTES = 16;
    private static final int ATTRIBUTE_BYTES = 4096;
    private static final int MOST_MEMBERS = 100_000;
    private static final long LARGEST_COUNT = 0xFFFF_FFFFL;
    /** The server takes an earlier Unix time in milliseconds for one in seconds. */
    private static final Instant EARLIEST = Instant.parse("2001-10-01T00:00:00Z");

    private static final Instant LATEST = Instant.parse("9999-12-31T23:59:59Z");

    /** Has the names and the units of an outbox row, and also `partition` and `members`. */
    private final Map<String, Object> values;

    public JobOptions() {
        this(Map.of());
    }

    JobOptions(Map<String, Object> values) {
        this.values = values;
    }

    /** Runs the job after this time. */
    public JobOptions delay(Duration delay) {
        return with("delay", Durations.millis("delay", delay));
    }

    /** Runs the job at this time, or now if that has passed. */
    public JobOptions at(Instant time) {
        if (time.isAfter(LATEST)) {
            throw new IllegalArgumentException("at must be before the year 10000, and is " + time);
        }
        return with("at", (time.isBefore(EARLIEST) ? EARLIEST : time).toEpochMilli());
    }

    /** Adds no second job with this key while the first is unfinished. */
    public JobOptions key(String key) {
        return with("key", name("key", key));
    }

    /** Keeps the key reserved for so long, even after its job has ended. */
    public JobOptions window(Duration window) {
        return with("window", Durations.millis("window", window));
    }

    /** Replaces the job with the same key. With a delay, that debounces. */
    public JobOptions replace() {
        return with("replace", true);
    }

    /** Bounds how long further replacements can postpone a debounced job. */
    public JobOptions maxWait(Duration longest) {
        return with("max_wait", Durations.millis("maxWait", Durations.positive("maxWait", longest)));
    }

    /** Makes sure that a run with this key begins after the call, even if one is under way. */
    public JobOptions rerun() {
        return with("rerun", true);
    }

    /** Runs the jobs of this group one at a time, in order. */
    public JobOptions group(String group) {
        return with("group", name("group", group));
    }

    public JobOptions priority(int priority) {
        return with("priority", within("priority", priority, Short.MIN_VALUE, Short.MAX_VALUE));
    }

    /** Sets what each attempt counts against a {@code cost-rate}. */
    public JobOptions cost(long cost) {
        return with("cost", within("cost", cost, 0, LARGEST_COUNT));
    }

    /** Puts the job into this customer's queue. The task must be partitioned. */
    public JobOptions partition(String partition) {
        return with("partition", Partitions.encode(name("partition", partition)));
    }

    /** Sets the attempts before the job becomes a dead letter, or 0 for no limit. */
    public JobOptions maxAttempts(int attempts) {
        return with("max_deliveries", within("maxAttempts", attempts, 0, LARGEST_COUNT));
    }

    /** Sets the first and the longest delay between attempts. */
    public JobOptions backoff(Duration first, Duration longest) {
        long from = Durations.millis("backoff", first);
        long to = Durations.millis("backoff", longest);
        if (from > to) {
            throw new IllegalArgumentException("backoff must name the shorter delay first");
        }
        return with("backoff", Durations.word(from) + ".." + Durations.word(to));
    }

    /** Sets how long the job of a dead worker waits for another. With 0, the job runs at most once. */
    public JobOptions lease(Duration lease) {
        return with("retry", Durations.millis("lease", lease));
    }

    /** Deletes the job if it is still unfinished so long after it is due. */
    public JobOptions ttl(Duration ttl) {
        return with("ttl", Durations.millis("ttl", Durations.positive("ttl", ttl)));
    }

    /** Sets how long the status and the result are stored. */
    public JobOptions keep(Duration keep) {
        return with("keep", Durations.millis("keep", keep));
    }

    /** Sets how many nodes store the job. */
    public JobOptions replicate(int replicas) {
        return with("replicate", within("replicate", replicas, 1, 65_535));
    }

    /** Returns only when each replica is on its disk. */
    public JobOptions sync() {
        return with("sync", true);
    }

    public JobOptions attribute(String name, String value) {
        var attributes = new LinkedHashMap<>(attributes());
        attributes.put(Json.wellFormed(name), Json.wellFormed(value));
        int bytes = attributes.entrySet().stream()
                .mapToInt(each -> (each.getKey() + each.getValue()).getBytes(UTF_8).length)
                .sum();
        if (name.isEmpty() || attributes.size() > MOST_ATTRIBUTES || bytes > ATTRIBUTE_BYTES) {
            throw new IllegalArgumentException(
                    "a job may have 16 attributes with names, of 4 KiB together. Put the rest into its data");
        }
        return with("attributes", Collections.unmodifiableMap(attributes));
    }

    /** Makes the job the callback of a batch. It runs when all members have succeeded, and fails if one has not. */
    public JobOptions after(Collection<? extends JobHandle<?>> members) {
        within("the number of members", members.size(), 0, MOST_MEMBERS);
        return with(
                "members",
                members.stream()
                        .map(each -> new Body.Member(each.queue(), each.id()))
                        .toList());
    }

    /** Runs a callback when all its members have ended, even if some have failed. */
    public JobOptions evenAfterFailures() {
        return with("if_succeeded", false);
    }

    /** Returns these options, overridden by others. */
    JobOptions and(JobOptions others) {
        if (values.isEmpty()) {
            return others;
        }
        var merged = new LinkedHashMap<>(values);
        others.values.forEach((name, value) -> merged.put(name, name.equals("attributes") ? attributes() : value));
        var options = new JobOptions(merged);
        for (var attribute : others.attributes().entrySet()) {
            options = options.attribute(attribute.getKey(), attribute.getValue());
        }
        return options;
    }

    /** Refuses the combinations that the server would, since an outbox row reaches it only after the commit. */
    void check() {
        for (String name : List.of("window", "replace", "rerun")) {
            require(!has(name) || has("key"), name + " needs a key");
        }
        require(!has("delay") || !has("at"), "give a job either delay or at");
        require(!has("max_wait") || has("replace"), "maxWait needs replace");
        require(!has("if_succeeded") || has("members"), "evenAfterFailures needs after");
        require(
                !has("rerun") || !(has("window") || has("members") || isAtMostOnce()),
                "rerun does not work with window, after or a lease of 0");
        require(
                !isAtMostOnce() || number("replicate") <= 1,
                "a lease of 0 needs a single replica, so remove replicate");
    }

    void requireOnly(String what, String allowed) {
        var names = new TreeSet<>(values.keySet());
        Arrays.asList(allowed.split(" ")).forEach(names::remove);
        require(names.isEmpty(), what + " cannot have the options " + names + ". Give them to each enqueue instead");
    }

    boolean isAtMostOnce() {
        return has("retry") && number("retry") == 0;
    }

    boolean has(String name) {
        return values.get(name) != null && !values.get(name).equals(false)
                || name.equals("if_succeeded") && values.containsKey(name);
    }

    /** Returns 0 for a missing option. */
    long number(String name) {
        return values.get(name) instanceof Number number ? number.longValue() : 0;
    }

    String text(String name) {
        return (String) values.get(name);
    }

    @SuppressWarnings("unchecked")
    Map<String, String> attributes() {
        return has("attributes") ? (Map<String, String>) values.get("attributes") : Map.of();
    }

    @SuppressWarnings("unchecked")
    <E> List<E> list(String name) {
        return has(name) ? (List<E>) values.get(name) : List.of();
    }

    Map<String, Object> values() {
        return values;
    }

    JobOptions with(String name, Object value) {
        var copy = new LinkedHashMap<>(values);
        copy.put(name, value);
        return new JobOptions(copy);
    }

    JobOptions without(String... names) {
        var copy = new LinkedHashMap<>(values);
        Arrays.asList(names).forEach(copy::remove);
        return new JobOptions(copy);
    }

    private static String name(String option, String text) {
        within("the bytes of " + option, Json.wellFormed(text).getBytes(UTF_8).length, 1, LONGEST_NAME);
        return text;
    }

    private static long within(String name, long value, long least, long most) {
        require(value >= least && value <= most, name + " must be from " + least + " to " + most + ", and is " + value);
        return value;
    }

    private static void require(boolean condition, String remedy) {
        if (!condition) {
            throw new IllegalArgumentException(remedy);
        }
    }

    @Override
    public boolean equals(Object other) {
        return other instanceof JobOptions options && values.equals(options.values);
    }

    @Override
    public int hashCode() {
        return values.hashCode();
    }

    @Override
    public String toString() {
        return values.toString();
    }
}
