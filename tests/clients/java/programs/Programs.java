import static java.nio.charset.StandardCharsets.UTF_8;

import disque.JobOptions;
import java.io.FileOutputStream;
import java.io.IOException;
import java.nio.file.Path;
import java.time.Duration;
import java.time.Instant;
import java.util.Locale;
import tools.jackson.databind.JsonNode;
import tools.jackson.databind.json.JsonMapper;

/** What the test programs share. */
final class Programs {
    static final JsonMapper JSON = JsonMapper.shared();
    static final Duration PATIENCE = Duration.ofMinutes(1);

    private Programs() {}

    static Duration seconds(JsonNode number) {
        return Duration.ofMillis(Math.round(number.asDouble() * 1000));
    }

    /** Reads options that have the names and the units of Python. */
    static JobOptions options(JsonNode given) {
        var options = new JobOptions();
        for (var option : given.properties()) {
            JsonNode value = option.getValue();
            options = switch (option.getKey()) {
                case "delay" -> options.delay(seconds(value));
                case "at" -> options.at(Instant.parse(value.asString()));
                case "lease" -> options.lease(seconds(value));
                case "ttl" -> options.ttl(seconds(value));
                case "window" -> options.window(seconds(value));
                case "keep" -> options.keep(seconds(value));
                case "backoff" ->
                    value.isArray()
                            ? options.backoff(seconds(value.get(0)), seconds(value.get(1)))
                            : options.backoff(seconds(value), seconds(value));
                case "max_attempts" -> options.maxAttempts(value.intValue());
                case "replicate" -> options.replicate(value.intValue());
                case "priority" -> options.priority(value.intValue());
                case "key" -> options.key(value.asString());
                case "group" -> options.group(value.asString());
                case "sync" -> options.sync();
                case "replace" -> options.replace();
                case "rerun" -> options.rerun();
                case "attributes" -> withAttributes(options, value);
                default -> throw new IllegalStateException("there is no option " + option.getKey());
            };
        }
        return options;
    }

    private static JobOptions withAttributes(JobOptions options, JsonNode attributes) {
        JobOptions all = options;
        for (var attribute : attributes.properties()) {
            all = all.attribute(attribute.getKey(), attribute.getValue().asString());
        }
        return all;
    }

    static String word(Enum<?> value) {
        return value.name().toLowerCase(Locale.ROOT);
    }

    /** Appends a line in one write. */
    static void append(Path file, String line) throws IOException {
        try (var output = new FileOutputStream(file.toFile(), true)) {
            output.write((line + "\n").getBytes(UTF_8));
        }
    }

    /** Runs this at SIGTERM, and then exits with 0 instead of the JVM's 143. */
    static void atShutdown(Runnable stop) {
        Runtime.getRuntime().addShutdownHook(new Thread(() -> {
            stop.run();
            Runtime.getRuntime().halt(0);
        }));
    }
}
