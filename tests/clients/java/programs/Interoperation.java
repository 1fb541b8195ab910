import disque.Handler;
import disque.JobFailedException;
import disque.JobHandle;
import disque.JobOptions;
import disque.Jobs;
import disque.Returns;
import disque.Schedule;
import disque.Task;
import disque.Worker;
import java.time.Duration;
import java.util.ArrayList;
import java.util.HashMap;
import java.util.List;
import java.util.Map;
import java.util.concurrent.TimeoutException;

/** The Java program of ../../interoperation/test_interoperation.py, which describes it, and of its neighbours. */
final class Interoperation {
    @Task(name = "divide", maxAttempts = 2)
    record Divide(double dividend, double divisor) implements Returns<Double> {}

    @Task(name = "ping")
    record Ping() implements Returns<String> {}

    @Task(name = "nothing")
    record Nothing() {}

    @Task(name = "report")
    record Report(String title) implements Returns<List<String>> {}

    @Task(name = "sync", partitioned = true)
    record Sync() implements Returns<List<String>> {}

    private Interoperation() {}

    static void main(String[] arguments) throws TimeoutException {
        Jobs jobs = Jobs.connect(arguments[1]);
        if (arguments[0].equals("produce")) {
            IO.println(Programs.JSON.writeValueAsString(produce(jobs)));
            return;
        }
        var worker = new Worker(jobs);
        worker.handle(Divide.class, (task, _) -> {
            if (task.divisor == 0) {
                throw new ArithmeticException("the divisor is zero");
            }
            return task.dividend / task.divisor;
        });
        Handler<Ping> ping = worker.handle(Ping.class, (_, _) -> "pong");
        if (arguments[0].equals("schedule")) {
            ping.schedule(Schedule.every(Duration.ofSeconds(1)).named("java"), new Ping());
        }
        worker.handle(Nothing.class, (_, _) -> null);
        worker.handle(Sync.class, (_, job) -> List.of(job.partition(), job.queue()));
        worker.handle(Report.class, (task, job) -> {
            var words = new ArrayList<>(List.of(task.title));
            job.batch()
                    .forEach(member -> words.add(Programs.word(member.status().state())));
            words.add(
                    job.batch(Divide.class).getFirst().result(Programs.PATIENCE).toString());
            return words;
        });
        worker.run();
    }

    private static Map<String, Object> produce(Jobs jobs) throws TimeoutException {
        JobHandle<Double> good = jobs.enqueue(new Divide(1, 10));
        JobHandle<Double> bad = jobs.enqueue(new Divide(1, 0));
        JobOptions afterBoth = new JobOptions().after(List.of(good, bad));
        var seen = new HashMap<String, Object>();
        seen.put("callback", outcome(jobs.enqueue(new Report("größe ✓"), afterBoth.evenAfterFailures())));
        seen.put("result", outcome(good));
        seen.put("error", outcome(bad));
        seen.put("attempts", bad.status().attempt());
        seen.put("after a success", outcome(jobs.enqueue(new Report("all"), new JobOptions().after(List.of(good)))));
        seen.put("after a failure", outcome(jobs.enqueue(new Report("all"), afterBoth)));
        seen.put("without arguments", outcome(jobs.enqueue(new Ping())));
        seen.put("without result", outcome(jobs.enqueue(new Nothing())));
        return seen;
    }

    private static Object outcome(JobHandle<?> job) throws TimeoutException {
        try {
            return job.result(Programs.PATIENCE);
        } catch (JobFailedException failure) {
            return failure.status().error();
        }
    }
}
