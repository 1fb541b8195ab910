package disque;

import static org.assertj.core.api.Assertions.assertThat;
import static org.assertj.core.api.Assertions.assertThatThrownBy;

import disque.JobStatus.State;
import java.time.Duration;
import java.time.ZoneId;
import java.util.List;
import java.util.concurrent.BlockingQueue;
import java.util.concurrent.LinkedBlockingQueue;
import java.util.stream.LongStream;
import org.junit.jupiter.api.AfterEach;
import org.junit.jupiter.api.AutoClose;
import org.junit.jupiter.api.Test;
import org.junit.jupiter.api.Timeout;
import org.junit.jupiter.api.condition.EnabledIfEnvironmentVariable;
import tools.jackson.databind.JsonNode;

/** Checks what the suites that all languages share leave out. */
@EnabledIfEnvironmentVariable(named = "DISQUE_TEST_URL", matches = ".+")
@Timeout(60)
class WorkerTest {
    private static final JobOptions NONE = new JobOptions();
    private static final JobOptions ONCE = NONE.maxAttempts(1);

    @AutoClose
    private final Jobs jobs = Servers.connect();

    private final Worker worker = new Worker(jobs).grace(Duration.ZERO);
    private final BlockingQueue<Object> seen = new LinkedBlockingQueue<>();

    @Task(name = "square", partitioned = true)
    record Square(long number) implements Returns<Long> {}

    @Task(name = "sum")
    record Sum() implements Returns<Long> {}

    @Task(name = "step")
    record Step(int number) {}

    @AfterEach
    void stop() {
        worker.close();
    }

    private static String errorOf(JobHandle<?> job) {
        assertThatThrownBy(() -> job.result(Servers.PATIENCE)).isInstanceOf(JobFailedException.class);
        return job.status().error();
    }

    private Object sleepUntilInterrupted(JobContext job) throws InterruptedException {
        seen.add("started");
        try {
            Thread.sleep(Long.MAX_VALUE);
            return null;
        } finally {
            seen.add(job.stopReason());
        }
    }

    private void serveBatches() {
        worker.handle(Square.class, (task, _) -> Math.multiplyExact(task.number, task.number));
        worker.handle(Sum.class, (_, job) -> {
                    long sum = 0;
                    for (JobHandle<Long> member : job.batch(Square.class)) {
                        sum += member.result(Servers.PATIENCE);
                    }
                    seen.add(sum);
                    return sum;
                })
                .onFinalFailure((_, error) -> seen.add(error));
    }

    @Test
    void anErrorFailsOnlyItsJob() throws Exception {
        worker.handle(Step.class, (task, _) -> task.number == 0 ? recurse() : "fine");
        worker.start();
        assertThat(errorOf(jobs.enqueue(new Step(0), ONCE))).startsWith("StackOverflowError\n");
        assertThat(jobs.enqueue(new Step(1)).result(Servers.PATIENCE)).isEqualTo("fine");
    }

    private Object recurse() {
        return List.of(recurse());
    }

    @Test
    void aTimeLimitInterruptsAndFailsTheAttemptAndHooksSeeIt() throws Exception {
        worker.around((_, attempt) -> {
            try {
                return attempt.call();
            } catch (JobStoppedException stopped) {
                return seen.add(stopped.reason());
            }
        });
        worker.handle(Step.class, (_, job) -> sleepUntilInterrupted(job)).timeLimit(Duration.ofMillis(1));
        worker.start();
        assertThat(errorOf(jobs.enqueue(new Step(0), ONCE)))
                .startsWith("JobStoppedException: the job has exceeded its time limit");
        assertThat(seen).containsExactly("started", StopReason.TIME_LIMIT, StopReason.TIME_LIMIT);
    }

    @Test
    void progressIsShownAndACancellationInterrupts() throws Exception {
        worker.handle(Step.class, (_, job) -> {
            job.progress("3 of 10");
            return sleepUntilInterrupted(job);
        });
        worker.start();
        JobHandle<Object> job = jobs.enqueue(new Step(0), NONE.lease(Duration.ofSeconds(2)));
        Servers.await(() -> "3 of 10".equals(job.status().progress()));
        assertThat(job.cancel()).isTrue();
        assertThat(List.of(seen.take(), seen.take())).containsExactly("started", StopReason.CANCELLED);
    }

    @Test
    void aShutdownGivesJobsBackAndDeadLettersOneThatMayRunOnlyOnce() throws Exception {
        worker.handle(Step.class, (_, job) -> sleepUntilInterrupted(job));
        JobHandle<Object> plain = jobs.enqueue(new Step(0), ONCE);
        JobHandle<Object> atMostOnce = jobs.enqueue(new Step(1), NONE.lease(Duration.ZERO));
        worker.start();
        Servers.await(() -> seen.size() == 2);
        worker.close();
        assertThat(List.of(plain.status().state(), atMostOnce.status().state()))
                .containsExactly(State.WAITING, State.FAILED);
    }

    @Test
    void aSnoozeUsesUpNoAttempt() throws Exception {
        worker.handle(Step.class, (_, job) -> {
            if (seen.add(job.attempt()) && seen.size() < 3) {
                throw new SnoozeException(Duration.ZERO);
            }
            return null;
        });
        worker.start();
        jobs.enqueue(new Step(0), ONCE).result(Servers.PATIENCE);
        assertThat(seen).containsExactly(1, 1, 1);
    }

    @Test
    void prioritiesAndKeysApply() {
        worker.concurrency(1).handle(Step.class, (task, _) -> seen.add(task.number));
        jobs.enqueue(new Step(1), NONE.key("k"));
        jobs.enqueue(new Step(2), NONE.key("k"));
        jobs.enqueue(new Step(3), NONE.priority(1));
        jobs.enqueue(
                new Step(4),
                NONE.key("late").replace().delay(Duration.ofHours(1)).maxWait(Duration.ofSeconds(1)));
        jobs.enqueue(
                new Step(5),
                NONE.key("late").replace().delay(Duration.ofHours(1)).maxWait(Duration.ofSeconds(1)));
        worker.start();
        Servers.await(() -> seen.size() == 3);
        assertThat(seen).containsExactlyInAnyOrder(3, 1, 5).containsSubsequence(3, 1);
    }

    @Test
    void aResultThatCannotBeStoredDoesNotRepeatTheJob() {
        worker.handle(Step.class, (_, _) -> "x".repeat(70_000));
        worker.start();
        JobHandle<Object> job = jobs.enqueue(new Step(0));
        assertThatThrownBy(() -> job.result(Servers.PATIENCE))
                .isInstanceOf(NoResultException.class)
                .hasMessageContaining("64 KiB");
        assertThat(job.status().state()).isEqualTo(State.SUCCEEDED);
    }

    @Test
    void aRefusedSuccessorFailsTheAttempt() {
        jobs.command("PAUSE", jobs.queueOf(TaskType.of(Sum.class)), "in");
        worker.handle(Step.class, (_, _) -> Successor.of(new Sum()));
        worker.start();
        assertThat(errorOf(jobs.enqueue(new Step(0), ONCE))).contains("the successor was refused: PAUSED");
    }

    @Test
    void aBatchGrowsAndItsCallbackReadsTheResults() throws Exception {
        serveBatches();
        worker.handle(Step.class, (task, _) -> {
            if (task.number == 0) {
                return seen.add("end");
            }
            List<Square> parts =
                    LongStream.rangeClosed(1, task.number).mapToObj(Square::new).toList();
            return Successor.of(
                    new Sum(), NONE.after(jobs.enqueueMany(parts, NONE.partition("ü/x"), Square::toString)));
        });
        JobHandle<Object> end = jobs.enqueue(new Step(0), NONE.after(List.of(jobs.enqueue(new Step(3)))));
        assertThat(end.status().batch().members().open()).isEqualTo(1);
        assertThat(end.status().why()).isNotEmpty();
        worker.start();
        end.result(Servers.PATIENCE);
        assertThat(seen).containsExactly(14L, "end");
        assertThat(end.status().batch().descendants().succeeded()).isEqualTo(4);
    }

    @Test
    void theCallbackOfAFailedBatchRunsOnlyItsHook() throws Exception {
        serveBatches();
        worker.start();
        JobHandle<Long> bad = jobs.enqueue(new Square(Long.MAX_VALUE), ONCE);
        JobHandle<Long> sum = jobs.enqueue(new Sum(), NONE.after(List.of(jobs.enqueue(new Square(2)), bad)));
        assertThat(seen.take()).isInstanceOf(GiveUpException.class);
        assertThat(errorOf(sum)).contains(bad.id());
        assertThat(sum.failedMembers()).extracting(JobHandle::id).containsExactly(bad.id());
    }

    @Test
    void theCallbackOfAnEarlierReleaseChecksItsMembers() {
        serveBatches();
        JobHandle<Long> bad = jobs.enqueue(new Square(Long.MAX_VALUE), ONCE);
        String body = Body.write("{}", List.of(new Body.Member(bad.queue(), bad.id()))) + " only-if-succeeded";
        String id = (String) jobs.command("ADDJOB", jobs.queueOf(TaskType.of(Sum.class)), body, 0, "KEEP", 60);
        worker.start();
        assertThat(errorOf(jobs.find(Sum.class, id))).contains("has not succeeded: dead");
    }

    @Test
    void aJobThatNoWorkerUnderstandsIsDeadLetteredAfterTheWindow() {
        worker.deployWindow(Duration.ZERO).handle(Step.class, (_, _) -> null);
        worker.start();
        var newer = TaskType.named("step", JsonNode.class, Object.class);
        assertThat(errorOf(jobs.enqueue(newer, Json.MAPPER.readTree("{\"added\":1}"), NONE)))
                .contains("lacks its field added");
    }

    @Test
    void aScheduleThatTheServerRefusesFailsTheStart() {
        worker.handle(Step.class, (_, _) -> null).schedule(Schedule.cron("61 * * * *"), new Step(0));
        assertThatThrownBy(worker::start)
                .isInstanceOf(RefusedException.class)
                .hasMessageContaining("for the task step");
        assertThat(worker.isRunning()).isFalse();
    }

    @Test
    void eachKindOfScheduleIsAccepted() {
        Handler<Step> handler = worker.handle(Step.class, (_, _) -> null);
        handler.schedule(
                Schedule.cron("@daily")
                        .named("a")
                        .zone(ZoneId.of("Europe/Berlin"))
                        .overlapping(),
                new Step(0));
        handler.schedule(Schedule.every(Duration.ofMinutes(5)).named("b").missed(Schedule.Missed.ALL), new Step(0));
        worker.start();
        assertThat(jobs.command("CRON", "GET", "disque-task:" + handler.queue + ":a")
                        .toString())
                .contains("Europe/Berlin");
        assertThat(jobs.command("CRON", "GET", "disque-task:" + handler.queue + ":b")
                        .toString())
                .containsIgnoringCase("all");
    }
}
