package disque;

import java.util.LinkedHashMap;
import java.util.List;
import java.util.Objects;
import java.util.stream.Stream;
import tools.jackson.core.JacksonException;
import tools.jackson.databind.JsonNode;

/**
 * A row of the outbox, in the stored format of docs/internals/workers.md.
 *
 * @param job the job, or null if the row is unreadable
 * @param defect why it is unreadable
 */
record OutboxRow(long id, String queue, NewJob job, String defect) {
    private static final long WINDOW_MILLIS = 3_600_000;
    /** An overdue debounce still waits so long, so that the rows behind it can replace it. */
    private static final long DEBOUNCE_MILLIS = 1000;

    static String write(NewJob job) {
        if (job.options().isAtMostOnce()) {
            throw new IllegalArgumentException("a row of the outbox may be sent twice, so its lease must be above 0."
                    + " Use maxAttempts = 1, or jobs.immediately()");
        }
        var row = new LinkedHashMap<String, Object>();
        row.put("version", 1);
        row.put("token", AddWords.token());
        row.put("body", job.body());
        row.put("options", job.options().without("after").values());
        if (!job.members().isEmpty()) {
            row.put("members", job.members());
        }
        return Json.MAPPER.writeValueAsString(row);
    }

    /** Reads a row that was inserted so many milliseconds ago. */
    static OutboxRow read(long id, String queue, String text, long ageMillis) {
        try {
            JsonNode row = Json.MAPPER.readTree(text);
            require(row.path("version").isInt() && row.get("version").intValue() == 1, "its version is not 1");
            require(
                    row.path("options").isObject()
                            && !row.path("token").stringValue().isEmpty(),
                    "a part is missing");
            String body = row.path("body").stringValue();
            var values = new LinkedHashMap<String, Object>();
            row.get("options").forEachEntry((name, value) -> values.put(name, option(name, value)));
            var options = new JobOptions(values);
            if (row.hasNonNull("members")) {
                options = options.with(
                        "after",
                        Stream.concat(options.<String>list("after").stream(), texts(row.get("members")).stream())
                                .toList());
            }
            if (options.has("delay")) {
                long least = options.has("replace") ? Math.min(options.number("delay"), DEBOUNCE_MILLIS) : 0;
                long left = Math.max(options.number("delay") - Math.max(ageMillis, 0), least);
                options = left == 0 && options.number("delay") >= 0
                        ? options.without("delay")
                        : options.with("delay", left);
            }
            if (options.has("at") && options.number("at") < System.currentTimeMillis()) {
                // The TTL would count from that time, and might be over.
                options = options.without("at");
            }
            if (!options.has("key")) {
                options = options.with(
                                "key", AddWords.RESEND_PREFIX + row.get("token").stringValue())
                        .with("window", WINDOW_MILLIS);
            }
            return new OutboxRow(id, queue, new NewJob(queue, queue, body, options), null);
        } catch (JacksonException | IllegalArgumentException defect) {
            return new OutboxRow(id, queue, null, "the row is unreadable: " + defect.getMessage());
        }
    }

    /** Returns the names under which the row must keep its order. A rerun's group is named after its key. */
    List<List<String>> chains() {
        return job == null
                ? List.of()
                : Stream.of(job.options().text("group"), job.key())
                        .filter(Objects::nonNull)
                        .map(name -> List.of(queue, name))
                        .toList();
    }

    private static Object option(String name, JsonNode value) {
        AddWords.Option option = AddWords.OPTIONS.get(name);
        require(
                option != null || name.equals("after") || name.equals("attributes"),
                "this release lacks the option " + name);
        if (value.isNull()) {
            return null;
        }
        if (name.equals("attributes")) {
            require(value.isObject(), "its attributes are no object");
            var attributes = new LinkedHashMap<String, String>();
            value.forEachEntry((key, text) -> attributes.put(key, text.stringValue()));
            require(!attributes.containsValue(null), "an attribute is null");
            return attributes;
        }
        return option == null
                ? texts(value)
                : switch (option.kind()) {
                    case MILLIS, NUMBER -> value.longValue();
                    case TEXT -> value.stringValue();
                    case FLAG -> value.booleanValue();
                };
    }

    private static List<String> texts(JsonNode array) {
        require(array.isArray() && array.valueStream().allMatch(JsonNode::isString), "its members are no array of IDs");
        return array.valueStream().map(JsonNode::stringValue).toList();
    }

    private static void require(boolean condition, String defect) {
        if (!condition) {
            throw new IllegalArgumentException(defect);
        }
    }
}
