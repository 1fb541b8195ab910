package disque;

import java.time.Duration;
import java.util.ArrayList;
import java.util.List;
import java.util.Map;
import java.util.Objects;
import java.util.TreeMap;

/**
 * How a worker runs one task. Configure it before the worker starts.
 *
 * @param <T> the type of the task's data
 */
public final class Handler<T> {
    final TaskType<T, ?> type;
    final String queue;
    final Code<T> code;
    int concurrency = Integer.MAX_VALUE;
    Duration timeLimit;
    FailureHook<T> failureHook;
    private final Jobs jobs;
    private final Map<String, List<Object>> schedules = new TreeMap<>();

    /**
     * The code of a task. It returns its result, a {@link Successor}, or null.
     *
     * @param <T> the type of the task's data
     */
    @FunctionalInterface
    public interface Code<T> {
        Object run(T task, JobContext job) throws Exception;
    }

    /**
     * Cleans up after a job has failed for good.
     *
     * @param <T> the type of the task's data
     */
    @FunctionalInterface
    public interface FailureHook<T> {
        void run(T task, Throwable error) throws Exception;
    }

    Handler(Jobs jobs, TaskType<T, ?> type, Code<T> code) {
        this.jobs = jobs;
        this.type = type;
        this.code = Objects.requireNonNull(code, "code");
        queue = jobs.queueOf(type);
    }

    /** Limits how many of the task's jobs this worker runs at once. */
    public Handler<T> concurrency(int most) {
        concurrency = Worker.positive("concurrency", most);
        return this;
    }

    /** Interrupts an attempt after so long, and fails it. */
    public Handler<T> timeLimit(Duration limit) {
        timeLimit = Durations.positive("the time limit", limit);
        return this;
    }

    /** Runs a hook once when this worker has dead-lettered a job. It is interrupted after 30 seconds. */
    public Handler<T> onFinalFailure(FailureHook<T> hook) {
        if (failureHook != null) {
            throw new IllegalArgumentException(
                    "the task " + type.name() + " has two hooks for its final failure. Join them");
        }
        failureHook = hook;
        return this;
    }

    /** Makes the cluster enqueue this data periodically. A schedule that a deploy removes from the code is deleted. */
    public Handler<T> schedule(Schedule schedule, T data) {
        if (schedules.putIfAbsent(schedule.name(), schedule.words(jobs.prepare(type, data, new JobOptions())))
                != null) {
            throw new IllegalArgumentException(
                    "the task " + type.name() + " has several schedules. Give each its own name");
        }
        return this;
    }

    boolean hasSchedules() {
        return !schedules.isEmpty();
    }

    List<Object> declaration() {
        JobOptions options = type.options().without("ttl", "priority", "replicate", "sync");
        // Only a producer can make a job at-most-once, so the worker allows one attempt instead.
        options = options.isAtMostOnce() ? options.without("retry").maxAttempts(1) : options;
        var words = new ArrayList<Object>(List.of("DECLARE", queue));
        words.addAll(AddWords.plain(options));
        if (type.isPartitioned()) {
            words.add("FAIR");
        }
        if (failureHook != null) {
            words.add("FAILUREHOOK");
        }
        return words;
    }

    List<Object> declarationOfSchedules() {
        var words = new ArrayList<Object>(List.of("CRON", "DECLARE", queue));
        schedules.forEach((name, its) -> {
            words.addAll(List.of(name, its.size()));
            words.addAll(its);
        });
        return words;
    }
}
