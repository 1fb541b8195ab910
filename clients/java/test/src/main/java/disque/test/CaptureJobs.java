package disque.test;

import java.lang.annotation.Documented;
import java.lang.annotation.ElementType;
import java.lang.annotation.Inherited;
import java.lang.annotation.Retention;
import java.lang.annotation.RetentionPolicy;
import java.lang.annotation.Target;
import org.springframework.context.annotation.Import;

/**
 * Makes a Spring test capture its jobs, so that it needs neither a server nor the outbox. The worker does not start,
 * and the test can inject {@link CapturedJobs}.
 */
@Documented
@Inherited
@Retention(RetentionPolicy.RUNTIME)
@Target(ElementType.TYPE)
@Import(CapturedJobs.class)
public @interface CaptureJobs {}
