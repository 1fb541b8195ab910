package disque;

import static java.nio.charset.StandardCharsets.UTF_8;

import java.util.Collections;
import java.util.LinkedHashMap;
import java.util.List;
import java.util.Map;
import java.util.Objects;

/** The names and values that alternate in a reply. */
record Fields(Map<String, Object> values) {
    static Fields of(Object reply) {
        var values = new LinkedHashMap<String, Object>();
        List<?> list = reply == null ? List.of() : (List<?>) reply;
        for (int index = 0; index + 1 < list.size(); index += 2) {
            values.put(decode(list.get(index)), list.get(index + 1));
        }
        return new Fields(values);
    }

    /** Returns one value of a reply as text. */
    static String decode(Object value) {
        return value instanceof byte[] bytes ? new String(bytes, UTF_8) : Objects.toString(value, null);
    }

    boolean has(String name) {
        return values.get(name) != null;
    }

    String text(String name) {
        return decode(values.get(name));
    }

    /** Returns 0 for a missing field. */
    long number(String name) {
        return values.get(name) instanceof Long number ? number : 0;
    }

    Map<String, String> texts(String name) {
        var texts = new LinkedHashMap<String, String>();
        of(values.get(name)).values.forEach((key, value) -> texts.put(key, decode(value)));
        return Collections.unmodifiableMap(texts);
    }
}
