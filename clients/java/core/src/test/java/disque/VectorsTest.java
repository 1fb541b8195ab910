package disque;

import static java.nio.charset.StandardCharsets.UTF_8;
import static org.assertj.core.api.Assertions.assertThat;
import static org.assertj.core.api.Assertions.assertThatThrownBy;

import java.math.BigDecimal;
import java.nio.file.Path;
import java.time.Duration;
import java.time.Instant;
import java.time.LocalDate;
import java.util.HexFormat;
import java.util.List;
import java.util.Map;
import java.util.function.Supplier;
import java.util.stream.Collectors;
import java.util.stream.Stream;
import org.junit.jupiter.api.Named;
import org.junit.jupiter.api.Test;
import org.junit.jupiter.api.condition.EnabledIfEnvironmentVariable;
import org.junit.jupiter.params.ParameterizedTest;
import org.junit.jupiter.params.provider.MethodSource;
import tools.jackson.core.JacksonException;
import tools.jackson.databind.JsonNode;
import tools.jackson.databind.json.JsonMapper;

/** Checks the examples that all packages share. */
class VectorsTest {
    record Mail(String to, int n) {}

    record Smaller(String to) {}

    record Holder<V>(V value) {}

    static Stream<Named<JsonNode>> bodies() {
        return named(file("task-format.json"));
    }

    static Stream<Named<JsonNode>> values() {
        return named(file("task-values.json").get("vectors"));
    }

    private static JsonNode file(String name) {
        return JsonMapper.shared().readTree(Path.of("../../../tests/clients", name));
    }

    private static Stream<Named<JsonNode>> named(JsonNode vectors) {
        return vectors.valueStream().map(each -> Named.of(each.get("about").asString(), each));
    }

    @ParameterizedTest
    @MethodSource("bodies")
    @EnabledIfEnvironmentVariable(named = "DISQUE_TEST_URL", matches = ".+")
    void aBodyGivesItsDataAndOnlyATasksJobWaitsForANewerWorker(JsonNode vector) {
        try (Jobs jobs = Servers.connect()) {
            String queue = jobs.queueOf(TaskType.named("mail", Mail.class, Void.class));
            String body = vector.get("body").asString();
            String id = (String) jobs.command(
                    "ADDJOB", queue, body, 0, "DEDUP", vector.path("key").asString("k"));
            var delivery = new Delivery(
                    queue, id, body, 1, 1, 0, vector.get("task_format").intValue(), Map.of(), null);
            var admission = new Admission(new Worker(jobs), delivery);
            if (vector.has("data")) {
                assertThat(admission.data(Mail.class))
                        .isEqualTo(JsonMapper.shared().treeToValue(vector.get("data"), Mail.class));
            } else {
                assertThatThrownBy(() -> admission.data(Mail.class)).isInstanceOf(Admission.WaitException.class);
            }
            if (vector.get("is_task").booleanValue()) {
                assertThatThrownBy(() -> admission.data(Smaller.class)).isInstanceOf(Admission.WaitException.class);
            } else {
                assertThat(admission.data(Smaller.class)).isEqualTo(new Smaller("a"));
            }
        }
    }

    @ParameterizedTest
    @MethodSource("values")
    void aValueOfAnotherLanguageArrivesUnchanged(JsonNode vector) {
        var types = Json.MAPPER.getTypeFactory();
        var type = types.constructType(
                switch (vector.get("type").asString()) {
                    case "bytes" -> byte[].class;
                    case "text" -> String.class;
                    case "integer" -> Long.class;
                    case "float" -> Double.class;
                    default ->
                        types.constructMapType(
                                Map.class,
                                types.constructType(String.class),
                                types.constructCollectionType(List.class, byte[].class));
                });
        String json = vector.get("json").asString();
        Supplier<Object> read = () -> vector.has("is_bare")
                ? Json.read(json, type, true)
                : Json.<Holder<?>>read(json, types.constructParametricType(Holder.class, type), true).value;
        if (vector.get("value").isNull()) {
            assertThatThrownBy(read::get).isInstanceOf(JacksonException.class);
        } else {
            assertThat(comparable(read.get()))
                    .isEqualTo(JsonMapper.shared().treeToValue(vector.get("value"), Object.class));
        }
    }

    private static Object comparable(Object value) {
        return switch (value) {
            case byte[] bytes -> HexFormat.of().formatHex(bytes);
            case Long number -> number.toString();
            case List<?> list -> list.stream().map(VectorsTest::comparable).toList();
            case Map<?, ?> map ->
                map.entrySet().stream()
                        .collect(Collectors.toMap(Map.Entry::getKey, each -> comparable(each.getValue())));
            default -> value;
        };
    }

    @Test
    void bytesAreListedInTheOutermostObject() {
        byte[] hi = "hi".getBytes(UTF_8);
        String listed = "{\"value\":{\"a/b\":[\"aGk=\"]},\"$disque.types\":{\"/value/a~1b/0\":\"base64\"}}";
        assertThat(Json.write(List.of(new Holder<>(Map.of("a/b", List.of(hi)))), Json.Use.BODY))
                .isEqualTo("[" + listed + "]");
        assertThat(Json.write(hi, Json.Use.BODY)).isEqualTo("\"aGk=\"");
        assertThat(Json.write(hi, Json.Use.RESULT))
                .isEqualTo("{\"$disque.value\":\"aGk=\",\"$disque.types\":{\"/$disque.value\":\"base64\"}}");
        assertThat(Json.write(new Holder<>(hi), Json.Use.PLAIN_RESULT)).isEqualTo("{\"value\":\"aGk=\"}");
    }

    @Test
    void javasTypesHaveTheFormsOfTheGuide() {
        record Values(Instant at, LocalDate day, Duration time, BigDecimal price, long large, StopReason reason) {}
        var values = new Values(
                Instant.EPOCH,
                LocalDate.EPOCH,
                Duration.ofMillis(90),
                new BigDecimal("1.10"),
                (1L << 53) + 1,
                StopReason.SHUTDOWN);
        String json = Json.write(values, Json.Use.BODY);
        assertThat(json)
                .isEqualTo("{\"at\":\"1970-01-01T00:00:00Z\",\"day\":\"1970-01-01\",\"time\":\"PT0.09S\","
                        + "\"price\":1.10,\"large\":9007199254740993,\"reason\":\"SHUTDOWN\"}");
        assertThat(Json.<Values>read(json.replace("}", ",\"$disque.unset\":[]}"), Values.class, true))
                .isEqualTo(values);
    }

    @Test
    void dataWithAReservedShapeIsWrapped() {
        for (String data : List.of("{\"$barrier\":true}", "{\"$after\":[],\"$body\":1}")) {
            assertThat(Body.parse(Body.write(data, List.of())))
                    .isEqualTo(new Body(data, List.of(), false, false, false));
        }
    }
}
