package disque.spring;

import java.time.Duration;
import org.springframework.boot.context.properties.ConfigurationProperties;
import org.springframework.boot.context.properties.bind.DefaultValue;

/**
 * The properties below {@code disque}. Only the URL is required. A misspelt one is an error.
 *
 * @param url the nodes and the login, as in disque://user:password@queue-1:7711,queue-2:7711
 * @param timeout how long an enqueue may take, including a failover
 * @param queuePrefix goes before the queue of each task
 * @param sslBundle the name of an SSL bundle, which turns TLS on
 */
@ConfigurationProperties(prefix = "disque", ignoreUnknownFields = false)
public record DisqueProperties(
        String url,
        @DefaultValue("5s") Duration timeout,
        @DefaultValue("") String queuePrefix,
        String sslBundle,
        @DefaultValue WorkerProperties worker,
        @DefaultValue OutboxProperties outbox) {

    /**
     * The properties below {@code disque.worker}.
     *
     * @param enabled whether this process runs its tasks
     * @param concurrency how many jobs run at once
     * @param timeLimit the limit of the tasks that have none
     * @param grace how long running jobs get at a shutdown
     * @param deployWindow how long a job with unknown fields waits for a newer worker
     */
    public record WorkerProperties(
            @DefaultValue("true") boolean enabled,
            Integer concurrency,
            Duration timeLimit,
            @DefaultValue("30s") Duration grace,
            @DefaultValue("1h") Duration deployWindow) {}

    /**
     * The properties below {@code disque.outbox}.
     *
     * @param send whether this process sends the outbox's rows
     * @param poll how often it looks for the rows of other processes
     * @param schema the table's schema, if the search path does not find it
     */
    public record OutboxProperties(
            @DefaultValue("true") boolean send,
            @DefaultValue("250ms") Duration poll,
            String schema) {}

    @Override
    public String toString() {
        // The URL may have a password.
        return "DisqueProperties";
    }
}
