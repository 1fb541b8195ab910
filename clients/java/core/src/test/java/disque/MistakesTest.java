package disque;

import static org.assertj.core.api.Assertions.assertThatThrownBy;

import java.time.Duration;
import java.util.List;
import org.assertj.core.api.ThrowableAssert.ThrowingCallable;
import org.junit.jupiter.api.Test;

/** Checks that bad options and data fail before anything is sent, and name the remedy. */
class MistakesTest {
    private static final JobOptions NONE = new JobOptions();

    private final Jobs jobs = Jobs.builder().transactions(_ -> true).connect("127.0.0.1");

    @Task(name = "mail")
    record Mail(String to, double weight) {}

    @Task(name = "slow", lease = "30")
    record WithoutUnit() {}

    @Task(name = "code")
    record WithCode(Runnable code) {}

    private static void assertRefused(ThrowingCallable call, String remedy) {
        assertThatThrownBy(call).isInstanceOf(IllegalArgumentException.class).hasMessageContaining(remedy);
    }

    @Test
    void badDataIsRefused() {
        assertRefused(() -> jobs.enqueue("text"), "Annotate it with @Task");
        assertRefused(() -> jobs.enqueue(new WithoutUnit()), "Write it with a unit");
        assertRefused(() -> jobs.enqueue(new WithCode(() -> {})), "does not survive JSON");
        assertRefused(() -> jobs.enqueue(new Mail("a", Double.NaN)), "Use null instead");
        assertRefused(() -> jobs.enqueue(new Mail("😀".substring(1), 1)), "half of a surrogate pair");
        assertRefused(
                () -> jobs.enqueueMany(List.of(new Mail("a", 1), "text"), NONE), "takes a disque.MistakesTest$Mail");
    }

    @Test
    void badOptionsAreRefused() {
        var mail = new Mail("a", 1);
        assertRefused(() -> NONE.delay(Duration.ofMillis(-1)), "delay must be from 0");
        assertRefused(() -> NONE.priority(32_768), "to 32767");
        assertRefused(() -> NONE.key("é".repeat(513)), "from 1 to 1024");
        assertRefused(() -> NONE.backoff(Duration.ofSeconds(2), Duration.ofSeconds(1)), "shorter delay first");
        assertRefused(() -> NONE.attribute("a", "x".repeat(4096)), "4 KiB");
        assertRefused(() -> jobs.enqueue(mail, NONE.replace()), "replace needs a key");
        assertRefused(() -> jobs.enqueue(mail, NONE.key("k").maxWait(Duration.ofSeconds(1))), "maxWait needs replace");
        assertRefused(() -> jobs.enqueue(mail, NONE.partition("acme")), "partitioned = true");
        assertRefused(() -> jobs.enqueue(mail, NONE.evenAfterFailures()), "needs after");
        assertRefused(() -> jobs.enqueueMany(List.of(mail), NONE.key("k")), "a function for its keys");
        assertRefused(() -> TaskType.of(Mail.class).with(NONE.key("k")), "Give them to each enqueue");
        assertRefused(
                () -> OutboxRow.write(jobs.prepare(TaskType.of(Mail.class), mail, NONE.lease(Duration.ZERO))),
                "maxAttempts = 1");
    }

    @Test
    void aJobInATransactionHasNoHandle() {
        JobHandle<Object> job = jobs.enqueue(new Mail("a", 1));
        assertThatThrownBy(job::status).hasMessageContaining("jobs.immediately()");
        assertThatThrownBy(() -> NONE.after(List.of(job))).hasMessageContaining("jobs.immediately()");
    }

    @Test
    void theErrorOfAUrlHidesItsPassword() {
        assertThatThrownBy(() -> Jobs.connect("http://:secret@host"))
                .hasMessageContaining("disque://")
                .hasMessageNotContaining("secret");
    }
}
