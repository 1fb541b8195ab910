package disque;

import java.util.concurrent.atomic.AtomicReference;
import java.util.function.Function;

/** The next job, which a task returns instead of a result. The server adds it as it acknowledges the task's job. */
public final class Successor {
    private final Function<Jobs, NewJob> job;

    private Successor(Function<Jobs, NewJob> job) {
        this.job = job;
    }

    public static Successor of(Object task) {
        return of(task, new JobOptions());
    }

    public static Successor of(Object task, JobOptions options) {
        return of(Jobs.typeOf(task), task, options);
    }

    public static <T> Successor of(TaskType<T, ?> type, T data, JobOptions options) {
        if (options.has("rerun")) {
            throw new IllegalArgumentException("rerun does not work with a successor. Enqueue the job instead");
        }
        return new Successor(jobs -> {
            var prepared = new AtomicReference<NewJob>();
            jobs.withHooks(type, options, all -> prepared.set(jobs.prepare(type, data, all)));
            return prepared.get();
        });
    }

    NewJob prepare(Jobs jobs) {
        return job.apply(jobs);
    }
}
