package disque;

import static org.assertj.core.api.Assertions.assertThat;

import java.time.Duration;
import java.util.function.BooleanSupplier;

/** The server of the tests, which tests/clients/java/test_package.py starts. */
final class Servers {
    static final Duration PATIENCE = Duration.ofSeconds(30);

    private Servers() {}

    /** Returns a client with queues of its own. */
    static Jobs connect() {
        return Jobs.builder().queuePrefix(AddWords.token() + ":").connect(System.getenv("DISQUE_TEST_URL"));
    }

    static void await(BooleanSupplier condition) {
        Deadline end = Deadline.after(PATIENCE);
        while (!condition.getAsBoolean()) {
            assertThat(end.hasPassed()).as("the wait has timed out").isFalse();
            Threads.pause(10);
        }
    }
}
