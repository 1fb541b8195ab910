package disque.spring;

import java.lang.annotation.Documented;
import java.lang.annotation.ElementType;
import java.lang.annotation.Retention;
import java.lang.annotation.RetentionPolicy;
import java.lang.annotation.Target;

/**
 * Makes a bean's method run a task. It takes the task's record, and optionally a {@link disque.JobContext}. It returns
 * nothing, its result, or a {@link disque.Successor}. Texts may have placeholders such as <code>${ship.limit}</code>.
 */
@Documented
@Retention(RetentionPolicy.RUNTIME)
@Target(ElementType.METHOD)
public @interface TaskHandler {
    /** How many of the task's jobs each process runs at once. With 0, only the worker's concurrency limits them. */
    int concurrency() default 0;

    /** How long an attempt may run before it is interrupted and fails, such as {@code 5m}. */
    String timeLimit() default "";
}
