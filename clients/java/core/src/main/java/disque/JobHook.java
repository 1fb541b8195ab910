package disque;

import java.util.concurrent.Callable;

/** Wraps each attempt, as for an error tracker. */
@FunctionalInterface
public interface JobHook {
    /** Must call `attempt` once, and throw what that throws. A hook that does not counts the job as a success. */
    Object around(JobContext job, Callable<Object> attempt) throws Exception;
}
