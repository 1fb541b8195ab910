package disque;

import java.lang.annotation.Documented;
import java.lang.annotation.ElementType;
import java.lang.annotation.Retention;
import java.lang.annotation.RetentionPolicy;
import java.lang.annotation.Target;

/**
 * Makes a record the data of a task. Its components are the job's JSON, and the name is its queue, so the class may be
 * renamed or moved. An option that is missing here comes from the queue's policy, or is the default of tasks.
 */
@Documented
@Retention(RetentionPolicy.RUNTIME)
@Target(ElementType.TYPE)
public @interface Task {
    /** The value of a number that the task does not state. */
    int UNSET = Integer.MIN_VALUE;

    String name();

    /** Attempts before the job becomes a dead letter, or 0 for no limit; 14 by default. */
    int maxAttempts() default UNSET;

    /** The first and the longest delay between attempts; {@code 1s..1h} by default. */
    String backoff() default "";

    /** How long the job of a dead worker waits for another; a minute by default. With 0, a job runs at most once. */
    String lease() default "";

    /** How long an unfinished job may exist after it is due; for ever by default. */
    String ttl() default "";

    /** How long the status and the result are stored; an hour by default. */
    String keep() default "";

    /** From -32768 to 32767. Jobs with a higher one are delivered first. */
    int priority() default UNSET;

    /** What each attempt counts against a {@code cost-rate}. */
    int cost() default UNSET;

    /** Whether each customer gets a queue of its own, by {@link JobOptions#partition}. */
    boolean partitioned() default false;
}
