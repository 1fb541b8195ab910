package disque;

import static java.nio.charset.StandardCharsets.UTF_8;

import java.lang.reflect.Type;
import java.util.ArrayList;
import java.util.HashSet;
import java.util.List;
import java.util.Set;
import tools.jackson.core.JsonParser;
import tools.jackson.core.JsonPointer;
import tools.jackson.core.JsonToken;
import tools.jackson.databind.DeserializationContext;
import tools.jackson.databind.DeserializationFeature;
import tools.jackson.databind.JsonNode;
import tools.jackson.databind.MapperFeature;
import tools.jackson.databind.ValueDeserializer;
import tools.jackson.databind.cfg.CoercionAction;
import tools.jackson.databind.cfg.CoercionInputShape;
import tools.jackson.databind.cfg.JsonNodeFeature;
import tools.jackson.databind.json.JsonMapper;
import tools.jackson.databind.module.SimpleModule;
import tools.jackson.databind.node.ArrayNode;
import tools.jackson.databind.node.ObjectNode;
import tools.jackson.databind.node.POJONode;
import tools.jackson.databind.type.LogicalType;

/**
 * Writes and reads the data and the results of tasks, in the format that the packages share. The mapper is not the
 * application's, whose settings for HTTP must not change what queued jobs mean.
 */
final class Json {
    private static final String TYPES = "$disque.types";
    private static final String VALUE = "$disque.value";
    private static final String UNSET = "$disque.unset";

    static final JsonMapper MAPPER = JsonMapper.builder()
            .disable(MapperFeature.ALLOW_COERCION_OF_SCALARS)
            .disable(DeserializationFeature.ACCEPT_FLOAT_AS_INT, DeserializationFeature.FAIL_ON_NULL_FOR_PRIMITIVES)
            .enable(JsonNodeFeature.USE_BIG_DECIMAL_FOR_FLOATS)
            .withCoercionConfig(
                    LogicalType.Textual,
                    text -> text.setCoercion(CoercionInputShape.Integer, CoercionAction.Fail)
                            .setCoercion(CoercionInputShape.Float, CoercionAction.Fail)
                            .setCoercion(CoercionInputShape.Boolean, CoercionAction.Fail))
            .withCoercionConfig(
                    LogicalType.Float, real -> real.setCoercion(CoercionInputShape.Integer, CoercionAction.TryConvert))
            .addModule(new SimpleModule().addDeserializer(byte[].class, new BytesReader()))
            .build();

    /** Where a value is going, which decides how its bytes are listed. */
    enum Use {
        BODY,
        RESULT,
        /** The result of a job without the marker, whose producer would not remove a list. */
        PLAIN_RESULT
    }

    private Json() {}

    static String write(Object value, Use use) {
        if (value == null) {
            return "null";
        }
        JsonNode tree = MAPPER.valueToTree(value);
        var bytes = new ArrayList<JsonPointer>();
        findBytes(tree, JsonPointer.empty(), bytes);
        if (use != Use.PLAIN_RESULT && !bytes.isEmpty()) {
            tree = listBytes(tree, bytes, use);
        }
        return wellFormed(MAPPER.writeValueAsString(tree));
    }

    /** Reads JSON as a type. With `isStrict`, a field that the type lacks is an UnrecognizedPropertyException. */
    static <T> T read(String json, Type type, boolean isStrict) {
        var reader = MAPPER.readerFor(MAPPER.constructType(type));
        if (mayHaveReservedNames(json)) {
            var utf8 = new HashSet<String>();
            json = MAPPER.writeValueAsString(removeLists(MAPPER.readTree(json), JsonPointer.empty(), utf8));
            reader = reader.withAttribute(BytesReader.class, utf8);
        }
        return (isStrict ? reader.with(DeserializationFeature.FAIL_ON_UNKNOWN_PROPERTIES) : reader).readValue(json);
    }

    static boolean mayHaveReservedNames(String json) {
        return json.contains("\"$") || json.contains("\\u0024");
    }

    /** Refuses text that UTF-8 cannot encode, which would otherwise arrive with question marks. */
    static String wellFormed(String text) {
        if (text.codePoints().anyMatch(each -> Character.getType(each) == Character.SURROGATE)) {
            throw new IllegalArgumentException("a text has half of a surrogate pair. Cut it between code points");
        }
        return text;
    }

    private static void findBytes(JsonNode node, JsonPointer at, List<JsonPointer> found) {
        if (node.isBinary() || node instanceof POJONode embedded && embedded.getPojo() instanceof byte[]) {
            found.add(at);
        } else if ((node.isDouble() || node.isFloat())
                && !Double.isFinite(node.numberValue().doubleValue())) {
            throw new IllegalArgumentException("JSON has no " + node + ", at \"" + at + "\". Use null instead");
        } else if (node.isObject()) {
            node.forEachEntry((name, child) -> findBytes(child, at.appendProperty(name), found));
        } else if (node.isArray()) {
            for (int index = 0; index < node.size(); index++) {
                findBytes(node.get(index), at.appendIndex(index), found);
            }
        }
    }

    /** Enters each pointer in the list of the outermost object on its path. */
    private static JsonNode listBytes(JsonNode root, List<JsonPointer> bytes, Use use) {
        for (JsonPointer pointer : bytes) {
            JsonNode node = root;
            JsonPointer rest = pointer;
            while (node.isArray()) {
                node = node.get(rest.getMatchingIndex());
                rest = rest.tail();
            }
            if (node instanceof ObjectNode object) {
                object.withObjectProperty(TYPES).put(rest.toString(), "base64");
            } else if (use == Use.RESULT) {
                ObjectNode wrapper = MAPPER.createObjectNode().set(VALUE, root);
                bytes.forEach(each -> wrapper.withObjectProperty(TYPES).put("/" + VALUE + each, "base64"));
                return wrapper;
            }
        }
        return root;
    }

    /** Removes the reserved names, and collects the pointers of the texts that stand for their UTF-8 bytes. */
    private static JsonNode removeLists(JsonNode node, JsonPointer at, Set<String> utf8) {
        if (node instanceof ArrayNode array) {
            for (int index = 0; index < array.size(); index++) {
                array.set(index, removeLists(array.get(index), at.appendIndex(index), utf8));
            }
        } else if (node instanceof ObjectNode object) {
            object.remove(UNSET);
            JsonNode types = object.remove(TYPES);
            boolean isWrapper = types != null && object.size() == 1 && object.has(VALUE);
            if (types != null) {
                types.forEachEntry((pointer, type) -> {
                    if (type.isString() && type.stringValue().equals("utf8")) {
                        utf8.add(at + (isWrapper ? pointer.replace("/" + VALUE, "") : pointer));
                    }
                });
            }
            if (isWrapper) {
                return removeLists(object.get(VALUE), at, utf8);
            }
            object.properties()
                    .forEach(each ->
                            each.setValue(removeLists(each.getValue(), at.appendProperty(each.getKey()), utf8)));
        }
        return node;
    }

    /** Reads the bytes of every language: base64, text with the entry `utf8`, an array, and a Buffer of Node.js. */
    private static final class BytesReader extends ValueDeserializer<byte[]> {
        @Override
        public byte[] deserialize(JsonParser parser, DeserializationContext context) {
            if (parser.hasToken(JsonToken.VALUE_STRING)) {
                boolean isText = context.getAttribute(BytesReader.class) instanceof Set<?> utf8
                        && utf8.contains(
                                parser.streamReadContext().pathAsPointer().toString());
                return isText ? parser.getString().getBytes(UTF_8) : parser.getBinaryValue();
            }
            JsonNode node = context.readTree(parser);
            JsonNode numbers = node.path("type").asString("").equals("Buffer") ? node.path("data") : node;
            if (!numbers.isArray()
                    || !numbers.valueStream().allMatch(each -> each.isInt() && each.intValue() >> 8 == 0)) {
                return context.reportInputMismatch(byte[].class, "bytes are base64, or numbers from 0 to 255");
            }
            var bytes = new byte[numbers.size()];
            for (int index = 0; index < bytes.length; index++) {
                bytes[index] = (byte) numbers.get(index).intValue();
            }
            return bytes;
        }
    }
}
