package disque;

import java.time.Duration;
import java.util.Collection;
import java.util.concurrent.Callable;
import org.slf4j.Logger;
import org.slf4j.LoggerFactory;

/**
 * Runs the code of one delivered job, within the hooks. {@link Report} tells the server how that has ended.
 *
 * @param <T> the type of the task's data
 */
final class Attempt<T> {
    private static final Duration FAILURE_HOOK_LIMIT = Duration.ofSeconds(30);
    private static final Logger LOG = LoggerFactory.getLogger(Worker.class);

    final JobContext job;
    final Handler<T> handler;
    private final Worker worker;
    private T data;
    /** Is null unless the task's code runs with a time limit. */
    private volatile Deadline limit;
    /** What had told the code to stop before it ended. */
    private StopReason stoppedBy;

    Attempt(Worker worker, Handler<T> handler, Delivery delivery) {
        this.worker = worker;
        this.handler = handler;
        job = new JobContext(worker.jobs, handler.type, delivery);
    }

    Worker.Performed perform() throws Exception {
        var admission = new Admission(worker, job.delivery());
        data = admission.data(handler.type.dataType());
        if (admission.body().isBarrier()) {
            return new Worker.Performed("null", null);
        }
        admission.checkBatch();
        job.setMembers(admission.body().members());
        Callable<Object> chain = this::runCode;
        for (JobHook hook : worker.hooks.reversed()) {
            Callable<Object> inner = chain;
            chain = () -> hook.around(job, inner);
        }
        Object result = chain.call();
        if (stoppedBy == StopReason.TIME_LIMIT || stoppedBy == StopReason.SHUTDOWN) {
            throw new JobStoppedException(stoppedBy, null);
        }
        if (result instanceof NewJob successor) {
            return new Worker.Performed("null", successor);
        }
        return new Worker.Performed(
                Results.write(job, result, job.delivery().format() > 0 ? Json.Use.RESULT : Json.Use.PLAIN_RESULT),
                null);
    }

    private Object runCode() throws Exception {
        Duration time = handler.timeLimit == null ? worker.timeLimit : handler.timeLimit;
        Object result;
        try {
            job.enterCode();
            limit = time == null ? null : Deadline.after(time);
            result = handler.code.run(data, job);
        } catch (Exception | Error failure) {
            throw leaveCode() == null || failure instanceof JobStoppedException
                    ? rethrow(failure)
                    : new JobStoppedException(stoppedBy, failure);
        }
        if (leaveCode() == StopReason.TIME_LIMIT || stoppedBy == StopReason.SHUTDOWN) {
            throw new JobStoppedException(stoppedBy, null);
        }
        if (result instanceof Collection<?> list && list.stream().anyMatch(Successor.class::isInstance)) {
            throw new GiveUpException("a task has one successor. Enqueue the jobs, and return a callback over them");
        }
        // This is within the hooks, so that the successor continues the attempt's trace.
        return result instanceof Successor successor ? successor.prepare(worker.jobs) : result;
    }

    private static Exception rethrow(Throwable failure) {
        if (failure instanceof Error error) {
            throw error;
        }
        return (Exception) failure;
    }

    private StopReason leaveCode() {
        limit = null;
        stoppedBy = job.leaveCode();
        return stoppedBy;
    }

    void enforceTimeLimit() {
        if (limit instanceof Deadline deadline && deadline.hasPassed()) {
            job.stop(StopReason.TIME_LIMIT);
        }
    }

    StopReason stoppedBy() {
        return stoppedBy;
    }

    void runFailureHook(Throwable error) {
        if (handler.failureHook == null || data == null) {
            return;
        }
        Thread thread = Thread.ofVirtual().name("disque-final-failure").start(() -> {
            try {
                handler.failureHook.run(data, error);
            } catch (Throwable failure) {
                LOG.error("the hook for the final failure of job {} of {} has failed", job.id(), job.queue(), failure);
            }
        });
        if (!Threads.waitFor(() -> thread.join(FAILURE_HOOK_LIMIT))) {
            thread.interrupt();
        }
    }
}
