package disque.test;

import static org.assertj.core.api.Assertions.assertThat;
import static org.assertj.core.api.Assertions.assertThatThrownBy;

import disque.GiveUpException;
import disque.JobContext;
import disque.JobHandle;
import disque.JobOptions;
import disque.JobStatus;
import disque.Jobs;
import disque.Returns;
import disque.Successor;
import disque.Task;
import disque.Worker;
import disque.spring.TaskHandler;
import java.time.Duration;
import java.util.List;
import java.util.concurrent.TimeoutException;
import org.junit.jupiter.api.BeforeEach;
import org.junit.jupiter.api.Test;
import org.springframework.beans.factory.annotation.Autowired;
import org.springframework.boot.autoconfigure.EnableAutoConfiguration;
import org.springframework.boot.test.context.SpringBootTest;

@SpringBootTest(classes = CapturedJobsTest.Application.class)
@CaptureJobs
class CapturedJobsTest {
    @Autowired
    private Jobs jobs;

    @Autowired
    private Worker worker;

    @Autowired
    private CapturedJobs captured;

    @Task(name = "halve")
    record Halve(int number) implements Returns<Integer> {}

    @Task(name = "count")
    record Count() implements Returns<Integer> {}

    @EnableAutoConfiguration
    static class Application {
        @TaskHandler
        Object halve(Halve task) {
            if (task.number < 0) {
                throw new GiveUpException("negative");
            }
            return task.number > 1 ? Successor.of(new Halve(task.number / 2)) : task.number;
        }

        @TaskHandler
        int count(Count task, JobContext job) {
            return job.batch().size();
        }
    }

    @BeforeEach
    void forget() {
        captured.clear();
    }

    @Test
    void jobsWaitUntilTheTestRunsThemWithTheirSuccessorsAndCallbacks() throws Exception {
        JobHandle<Integer> count =
                jobs.enqueue(new Count(), new JobOptions().after(List.of(jobs.enqueue(new Halve(8)))));
        assertThat(captured.waiting(Halve.class)).containsExactly(new Halve(8));
        assertThatThrownBy(() -> count.result(Duration.ofHours(1))).isInstanceOf(TimeoutException.class);
        captured.runAll(worker);
        assertThat(count.result(Duration.ZERO)).isEqualTo(1);
        assertThat(captured.waiting()).isEmpty();
    }

    @Test
    void aFailureReachesTheTestAndFailsTheBatch() throws Exception {
        JobHandle<Integer> count =
                jobs.enqueue(new Count(), new JobOptions().after(List.of(jobs.enqueue(new Halve(-1)))));
        assertThatThrownBy(() -> captured.runAll(worker)).isInstanceOf(GiveUpException.class);
        captured.runAll(worker);
        assertThat(count.status().state()).isEqualTo(JobStatus.State.FAILED);
        assertThat(count.failedMembers()).hasSize(1);
    }

    @Test
    void aCancelledBatchDoesNotRun() {
        var own = new CapturedJobs();
        Jobs client = own.client();
        assertThat(client.enqueue(new Count(), new JobOptions().after(List.of(client.enqueue(new Halve(1)))))
                        .cancelBatch())
                .isTrue();
        assertThat(own.waiting()).isEmpty();
    }
}
