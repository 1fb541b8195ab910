package disque.spring;

import static org.assertj.core.api.Assertions.assertThat;

import disque.JobContext;
import disque.Jobs;
import disque.Outbox;
import disque.Returns;
import disque.Task;
import io.micrometer.observation.Observation;
import io.micrometer.observation.ObservationHandler;
import io.micrometer.observation.ObservationRegistry;
import io.micrometer.observation.transport.ReceiverContext;
import io.micrometer.observation.transport.SenderContext;
import java.io.IOException;
import java.net.InetAddress;
import java.net.ServerSocket;
import java.time.Duration;
import java.util.Queue;
import java.util.concurrent.CountDownLatch;
import java.util.concurrent.LinkedBlockingQueue;
import org.junit.jupiter.api.Test;
import org.junit.jupiter.api.Timeout;
import org.junit.jupiter.api.condition.EnabledIfEnvironmentVariable;
import org.slf4j.MDC;
import org.springframework.boot.autoconfigure.AutoConfigurations;
import org.springframework.boot.health.contributor.HealthIndicator;
import org.springframework.boot.health.contributor.Status;
import org.springframework.boot.test.context.FilteredClassLoader;
import org.springframework.boot.test.context.runner.ApplicationContextRunner;

@Timeout(60)
class StarterTest {
    private final ApplicationContextRunner bare =
            new ApplicationContextRunner().withConfiguration(AutoConfigurations.of(DisqueAutoConfiguration.class));
    private final ApplicationContextRunner idle =
            bare.withPropertyValues("disque.url=127.0.0.1", "disque.worker.enabled=false");

    @Task(name = "greet")
    record Greet(String name) implements Returns<String> {}

    static class Greeter {
        final CountDownLatch ticks = new CountDownLatch(1);

        @TaskHandler(timeLimit = "${limit:1m}")
        String greet(Greet task, JobContext job) {
            return task.name + " " + job.id().equals(MDC.get("disque.job")) + " "
                    + Thread.currentThread().isVirtual();
        }

        @Recurring(name = "tick", every = "${tick:1s}")
        void tick() {
            ticks.countDown();
        }
    }

    static class WrongResult {
        @TaskHandler
        int greet(Greet task) {
            return 0;
        }
    }

    static class WithoutTask {
        @TaskHandler
        void greet(String name) {}
    }

    static class WithoutTiming {
        @Recurring(name = "tick")
        void tick() {}
    }

    private static void assertFails(ApplicationContextRunner runner, String remedy) {
        runner.run(context -> assertThat(context).getFailure().hasStackTraceContaining(remedy));
    }

    @Test
    void mistakesFailTheStartAndNameTheRemedy() {
        assertFails(bare, "set the property disque.url");
        assertFails(idle.withPropertyValues("disque.worker.concurency=5"), "disque.worker.concurency");
        assertFails(
                idle.withBean(WrongResult.class), "WrongResult.greet: it must return what the task's Returns states");
        assertFails(idle.withBean(WithoutTask.class), "Annotate it with @Task");
        assertFails(idle.withBean(WithoutTiming.class), "either cron or every");
        assertFails(idle.withBean(Greeter.class).withPropertyValues("limit=5"), "Write it with a unit");
        assertFails(idle.withBean("one", Greeter.class).withBean("two", Greeter.class), "two handlers");
    }

    @Test
    void theOptionalLibrariesMayBeMissing() {
        var without = new FilteredClassLoader(
                "org.springframework.jdbc", "org.springframework.boot.health", "io.micrometer.core");
        idle.withClassLoader(without)
                .run(context -> assertThat(context).hasSingleBean(Jobs.class).doesNotHaveBean(Outbox.class));
    }

    @Test
    @EnabledIfEnvironmentVariable(named = "DISQUE_TEST_URL", matches = ".+")
    void methodsRunAsTasksAndTheirTraceCrossesTheQueue() {
        var traces = new LinkedBlockingQueue<String>();
        var registry = ObservationRegistry.create();
        registry.observationConfig().observationHandler(new Propagation(traces));
        var served = bare.withPropertyValues(
                        "disque.url=" + System.getenv("DISQUE_TEST_URL"), "disque.queue-prefix=starter:")
                .withBean(Greeter.class);
        served.withBean(ObservationRegistry.class, () -> registry).run(context -> {
            assertThat(context.getBean(Jobs.class).enqueue(new Greet("ann")).result(Duration.ofSeconds(30)))
                    .isEqualTo("ann true true");
            context.getBean(Greeter.class).ticks.await();
            assertThat(traces).contains("send greet, process greet");
            assertThat(context.getBean(HealthIndicator.class).health().getStatus())
                    .isEqualTo(Status.UP);
        });
        served.withPropertyValues("tick=-", "disque.queue-prefix=off:")
                .run(context -> assertThat(context.getBean(Jobs.class).command("CRON", "GET", "disque-task:off:tick"))
                        .isNull());
    }

    @Test
    void theHealthIsDownWhileNoNodeAnswers() throws IOException {
        try (var silent = new ServerSocket(0, 1, InetAddress.getLoopbackAddress())) {
            bare.withPropertyValues("disque.url=127.0.0.1:" + silent.getLocalPort(), "disque.timeout=50ms")
                    .run(context -> assertThat(context.getBean(HealthIndicator.class)
                                    .health()
                                    .getStatus())
                            .isEqualTo(Status.DOWN));
        }
    }

    /** Passes the name of each send to its attempt, as a tracer passes its context. */
    private record Propagation(Queue<String> traces) implements ObservationHandler<Observation.Context> {
        @Override
        @SuppressWarnings("unchecked")
        public void onStart(Observation.Context context) {
            if (context instanceof SenderContext<?>) {
                var sender = (SenderContext<Object>) context;
                sender.getSetter().set(sender.getCarrier(), "traceparent", context.getContextualName());
            } else {
                var receiver = (ReceiverContext<Object>) context;
                traces.add(receiver.getGetter().get(receiver.getCarrier(), "traceparent") + ", "
                        + context.getContextualName());
            }
        }

        @Override
        public boolean supportsContext(Observation.Context context) {
            return true;
        }
    }
}
