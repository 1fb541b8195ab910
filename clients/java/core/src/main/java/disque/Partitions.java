package disque;

import static java.nio.charset.StandardCharsets.UTF_8;

/** Converts between a customer's key and the name of its queue, {@code TASK/KEY}. */
final class Partitions {
    private static final int LONGEST = 128;

    private Partitions() {}

    static String encode(String key) {
        var text = new StringBuilder();
        for (byte each : key.getBytes(UTF_8)) {
            boolean isPlain = each > 0 && (Character.isLetterOrDigit(each) || each == '_' || each == '-');
            text.append(isPlain ? Character.toString(each) : "%%%02X".formatted(each));
        }
        if (text.length() > LONGEST) {
            throw new IllegalArgumentException("a partition may have 128 bytes when it is percent-encoded. Use an ID");
        }
        return text.toString();
    }

    static boolean belongsTo(String queue, String task) {
        return queue.equals(task) || queue.startsWith(task + "/");
    }

    /** Returns the key of a partition, or null for the task's own queue. */
    static String keyOf(String queue, String task) {
        return queue.equals(task) ? null : Url.decode(queue.substring(task.length() + 1));
    }
}
