package disque.spring;

import disque.Schedule;
import disque.Task;
import java.lang.annotation.Documented;
import java.lang.annotation.ElementType;
import java.lang.annotation.Retention;
import java.lang.annotation.RetentionPolicy;
import java.lang.annotation.Target;

/**
 * Makes a bean's method a periodic task. At each tick it runs once in the whole cluster, with the retries of any task.
 * It takes no argument, or a {@link disque.JobContext}. Texts may have placeholders.
 */
@Documented
@Retention(RetentionPolicy.RUNTIME)
@Target(ElementType.METHOD)
public @interface Recurring {
    /** The task's name, which is also its queue. */
    String name();

    /** Spring's six fields, or the server's five. A hyphen removes the schedule, and keeps the task. */
    String cron() default "";

    /** An interval instead, such as {@code 10m}. */
    String every() default "";

    /** The time zone, such as {@code Europe/Berlin}. The default is UTC, and not the zone of the JVM. */
    String zone() default "";

    /** Whether a tick adds a job even if the previous one is unfinished. */
    boolean overlap() default false;

    /** What makes up for the ticks that an outage has missed. */
    Schedule.Missed missed() default Schedule.Missed.ONE;

    /** Attempts before a job becomes a dead letter, or 0 for no limit; 14 by default. */
    int maxAttempts() default Task.UNSET;

    /** How long an attempt may run before it is interrupted and fails. */
    String timeLimit() default "";
}
