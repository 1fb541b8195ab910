package disque;

import java.lang.reflect.Type;
import java.time.Duration;
import java.util.List;
import java.util.Objects;
import java.util.concurrent.TimeoutException;

/**
 * Reads a job's status, waits for its result, and cancels it. After a redrive, it does so for the redriven job.
 *
 * @param <R> the type of the result
 */
public final class JobHandle<R> {
    private final JobStore store;
    private final String queue;
    /** Is null for a job in the outbox. */
    private final String id;

    private final Type resultType;

    JobHandle(JobStore store, String queue, String id, Type resultType) {
        this.store = store;
        this.queue = queue;
        this.id = id;
        this.resultType = resultType;
    }

    /**
     * Returns the ID, with which {@link Jobs#find} finds the job again.
     *
     * @throws IllegalStateException if the job was enqueued in a transaction, as the other methods do too
     */
    public String id() {
        if (id == null) {
            throw new IllegalStateException("a job that is enqueued in a transaction gets its ID only after the commit."
                    + " For a handle, enqueue it outside the transaction, or with jobs.immediately()");
        }
        return id;
    }

    public String queue() {
        return queue;
    }

    public JobStatus status() {
        return requireTask(store.look(queue, id()).status(), queue);
    }

    /**
     * Waits for the job's end, also through an outage, and returns its result.
     *
     * @throws TimeoutException if the job has not ended in this time
     * @throws JobFailedException if it was dead-lettered or cancelled, or has expired
     * @throws NoResultException if its result is gone, or could not be stored
     */
    public R result(Duration timeout) throws TimeoutException {
        JobStore.Outcome outcome = store.await(queue, id(), timeout);
        JobStatus status = requireTask(outcome.status(), queue);
        if (status.state() == JobStatus.State.UNKNOWN && !status.isPartial()) {
            throw new NoResultException(
                    "no node knows the job " + id + ". To read results later, raise its keep", null);
        }
        if (!status.state().hasEnded()) {
            throw new TimeoutException("the job " + id + " is still " + status.state() + " after " + timeout);
        }
        if (status.state() != JobStatus.State.SUCCEEDED) {
            throw new JobFailedException(status);
        }
        return Results.read(id, outcome.result(), resultType);
    }

    /** Cancels the job, and returns whether it is now cancelled. A worker that runs it interrupts its thread. */
    public boolean cancel() {
        return store.cancel(queue, id(), false);
    }

    /** Cancels a callback together with its open descendants. */
    public boolean cancelBatch() {
        return store.cancel(queue, id(), true);
    }

    /** Returns the handles of a callback's members that have failed. */
    public List<JobHandle<Object>> failedMembers() {
        return store.failedMembers(status().id()).stream()
                .map(each ->
                        new JobHandle<>(store, Objects.requireNonNullElse(each.queue(), ""), each.id(), Object.class))
                .toList();
    }

    static JobStatus requireTask(JobStatus status, String queue) {
        if (status.queue() != null && !queue.isEmpty() && !Partitions.belongsTo(status.queue(), queue)) {
            throw new IllegalArgumentException("the job " + status.id() + " belongs to another task than " + queue);
        }
        return status;
    }

    @Override
    public String toString() {
        return "job " + Objects.requireNonNullElse(id, "in the outbox") + " of " + queue;
    }
}
