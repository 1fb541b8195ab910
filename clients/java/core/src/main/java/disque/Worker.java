package disque;

import java.time.Duration;
import java.util.ArrayList;
import java.util.Collections;
import java.util.List;
import java.util.Map;
import java.util.Set;
import java.util.TreeMap;

/** Runs tasks, each job in a virtual thread of its own. Add the handlers and the settings, and then start it. */
public final class Worker implements AutoCloseable {
    private static final int DEFAULT_SLOTS = 10;

    final Jobs jobs;
    final List<JobHook> hooks = new ArrayList<>();
    Duration grace = Duration.ofSeconds(30);
    Duration deployWindow = Duration.ofHours(1);
    Duration timeLimit;
    private final Map<String, Handler<?>> handlers = new TreeMap<>();
    private int slots;
    private volatile Shift shift;

    /**
     * How {@link #perform} has ended.
     *
     * @param result the text that the server would store
     * @param successor the job that it would add, or null
     */
    public record Performed(String result, NewJob successor) {}

    public Worker(Jobs jobs) {
        this.jobs = jobs;
    }

    /** Sets how many jobs run at once. The default is 10, or the largest concurrency of a handler if that is more. */
    public Worker concurrency(int most) {
        slots = positive("concurrency", most);
        return this;
    }

    /** Sets how long running jobs get at a shutdown; 30 seconds by default. */
    public Worker grace(Duration time) {
        grace = Duration.ofMillis(Durations.millis("grace", time));
        return this;
    }

    /** Sets how long a job whose data this worker does not understand waits for a newer one; an hour by default. */
    public Worker deployWindow(Duration time) {
        deployWindow = Duration.ofMillis(Durations.millis("the deploy window", time));
        return this;
    }

    /** Sets the time limit of the tasks that have none of their own. */
    public Worker timeLimit(Duration limit) {
        timeLimit = Durations.positive("the time limit", limit);
        return this;
    }

    /** Adds a hook around each attempt. The first one is the outermost. */
    public Worker around(JobHook hook) {
        requireStopped();
        hooks.add(hook);
        return this;
    }

    /** Serves the task that this class declares with {@link Task}. */
    public <T> Handler<T> handle(Class<T> task, Handler.Code<T> code) {
        return handle(TaskType.of(task), code);
    }

    public <T> Handler<T> handle(TaskType<T, ?> type, Handler.Code<T> code) {
        requireStopped();
        var handler = new Handler<>(jobs, type, code);
        if (handlers.putIfAbsent(type.name(), handler) != null) {
            throw new IllegalArgumentException(
                    "the task " + type.name() + " has two handlers. Remove one, or rename its task");
        }
        return handler;
    }

    /** Returns the names of the tasks that it serves. */
    public Set<String> tasks() {
        return Collections.unmodifiableSet(handlers.keySet());
    }

    /**
     * Declares the tasks, and serves them in the background. If no node answers, it keeps trying there.
     *
     * @throws RefusedException if the server refuses the login, a permission, an option or a schedule
     */
    public synchronized void start() {
        requireStopped();
        if (handlers.isEmpty()) {
            throw new IllegalStateException("the worker has no task. Call handle before start");
        }
        int largest = handlers.values().stream()
                .mapToInt(each -> each.concurrency)
                .filter(each -> each < Integer.MAX_VALUE)
                .reduce(DEFAULT_SLOTS, Math::max);
        shift = new Shift(this, List.copyOf(handlers.values()), slots == 0 ? largest : slots);
        shift.start();
    }

    /** Starts the worker, and returns when it has stopped. The end of the JVM, as by SIGTERM, stops it gracefully. */
    public void run() {
        Runtime.getRuntime().addShutdownHook(new Thread(this::close, "disque-shutdown"));
        start();
        shift.awaitEnd();
    }

    /** Begins a graceful shutdown, and returns at once. A task may call it. */
    public void stop() {
        if (shift != null) {
            shift.stop();
        }
    }

    /** Stops fetching, and waits for the running jobs. After the grace period, they are interrupted and return. */
    @Override
    public void close() {
        stop();
        if (shift != null) {
            shift.awaitEnd();
        }
    }

    public boolean isRunning() {
        return shift != null && !shift.hasEnded();
    }

    /** Returns how many jobs it is running. */
    public int runningJobs() {
        return shift == null ? 0 : shift.runningJobs();
    }

    /** Returns why the worker cannot fetch or declare its tasks, or null if it can. */
    public String trouble() {
        return isRunning() ? shift.trouble() : null;
    }

    /** Runs one attempt in this thread and without a server, within the hooks. It throws what the task throws. */
    public Performed perform(NewJob job, String id, int attempt) throws Exception {
        Handler<?> handler = handlers.get(job.task());
        if (handler == null) {
            throw new IllegalArgumentException("the task " + job.task() + " has no handler");
        }
        var delivery = new Delivery(
                job.queue(), id, job.body(), attempt, attempt, 0, AddWords.TASK_FORMAT, job.attributes(), null);
        return new Attempt<>(this, handler, delivery).perform();
    }

    private void requireStopped() {
        if (isRunning()) {
            throw new IllegalStateException("the worker is running. Configure it before you start it");
        }
    }

    static int positive(String name, int value) {
        if (value < 1) {
            throw new IllegalArgumentException(name + " must be at least 1, and is " + value);
        }
        return value;
    }
}
