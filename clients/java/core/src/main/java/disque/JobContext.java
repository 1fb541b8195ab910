package disque;

import java.util.List;
import java.util.Map;
import java.util.concurrent.atomic.AtomicReference;

/** The attempt that a task runs in. */
public final class JobContext {
    private static final int PROGRESS_CHARACTERS = 340;

    private final Jobs jobs;
    private final TaskType<?, ?> type;
    private final Delivery delivery;
    private final AtomicReference<String> unsentProgress = new AtomicReference<>();
    private volatile List<Body.Member> members = List.of();
    private volatile StopReason stopReason;
    /** The thread that runs the task's code, while it does. */
    private Thread thread;

    JobContext(Jobs jobs, TaskType<?, ?> type, Delivery delivery) {
        this.jobs = jobs;
        this.type = type;
        this.delivery = delivery;
    }

    public String id() {
        return delivery.id();
    }

    /** Returns the task's name, without the client's prefix and the partition. */
    public String task() {
        return type.name();
    }

    public String queue() {
        return delivery.queue();
    }

    /** Returns the customer's key, or null if the job has no partition. */
    public String partition() {
        return Partitions.keyOf(delivery.queue(), jobs.queueOf(type));
    }

    /** Returns the number of this attempt, from 1. */
    public int attempt() {
        return delivery.attempt();
    }

    /** Returns the fencing token, which grows with each delivery. */
    public long token() {
        return delivery.token();
    }

    /** Returns the job's attributes. That of a schedule has the time of its tick in {@code due}. */
    public Map<String, String> attributes() {
        return delivery.attributes();
    }

    /** Returns the members of a callback, in their order. */
    public List<JobHandle<Object>> batch() {
        return members.stream()
                .map(each -> new JobHandle<>(jobs.store(), each.queue(), each.id(), Object.class))
                .toList();
    }

    /** Returns the members that belong to one task, with the type of its results. */
    public <R> List<JobHandle<R>> batch(Class<? extends Returns<R>> task) {
        String queue = jobs.queueOf(TaskType.of(task));
        return members.stream()
                .filter(each -> Partitions.belongsTo(each.queue(), queue))
                .map(each -> jobs.find(task, each.id()))
                .toList();
    }

    /** Shows a short text in the job's status and the dashboard. It is sent in the background. */
    public void progress(String text) {
        unsentProgress.set(text.substring(0, Math.min(text.length(), PROGRESS_CHARACTERS)));
    }

    /** Returns why the worker has interrupted the job, or null if it has not. */
    public StopReason stopReason() {
        return stopReason;
    }

    /** Throws a {@link JobStoppedException} if the job was told to stop. Call it in long loops that never block. */
    public void check() {
        if (stopReason != null) {
            throw new JobStoppedException(stopReason, null);
        }
    }

    Delivery delivery() {
        return delivery;
    }

    AtomicReference<String> unsentProgress() {
        return unsentProgress;
    }

    void setMembers(List<Body.Member> those) {
        members = those;
    }

    /** The first reason counts. Only the task's code is interrupted, and never the report that follows it. */
    synchronized void stop(StopReason reason) {
        if (stopReason == null) {
            stopReason = reason;
            if (thread != null) {
                thread.interrupt();
            }
        }
    }

    synchronized void enterCode() {
        check();
        thread = Thread.currentThread();
    }

    /** Returns the reason that had arrived before the code ended, or null. */
    synchronized StopReason leaveCode() {
        thread = null;
        Thread.interrupted();
        return stopReason;
    }
}
