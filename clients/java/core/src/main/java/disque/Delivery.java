package disque;

import java.util.List;
import java.util.Map;

/**
 * One row of a reply to GETJOB.
 *
 * @param returns how often the job has returned to its queue without a failure
 * @param batchFailure why the job's batch has failed, or null
 */
record Delivery(
        String queue,
        String id,
        String body,
        long token,
        int attempt,
        long returns,
        long format,
        Map<String, String> attributes,
        String batchFailure) {
    static final List<Object> FIELDS =
            List.of("WITHCOUNTERS", "WITHATTRS", "WITHTOKEN", "WITHATTEMPT", "WITHTASKFORMAT");

    static Delivery of(Object reply) {
        List<?> row = (List<?>) reply;
        Fields fields = Fields.of(row.subList(3, row.size()));
        return new Delivery(
                Fields.decode(row.get(0)),
                Fields.decode(row.get(1)),
                Fields.decode(row.get(2)),
                fields.number("token"),
                (int) fields.number("attempt"),
                fields.number("additional-deliveries"),
                fields.number("task-format"),
                fields.texts("attributes"),
                fields.text("batch-failure"));
    }
}
