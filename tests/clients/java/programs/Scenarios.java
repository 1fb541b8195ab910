import disque.GiveUpException;
import disque.Handler;
import disque.JobContext;
import disque.JobOptions;
import disque.Jobs;
import disque.RefusedException;
import disque.Schedule;
import disque.TaskType;
import disque.TryAgainException;
import disque.Worker;
import java.io.IOException;
import java.nio.file.Files;
import java.nio.file.Path;
import java.time.Duration;
import java.util.Collections;
import java.util.List;
import java.util.concurrent.Callable;
import java.util.concurrent.Executors;
import java.util.concurrent.Future;
import tools.jackson.databind.JsonNode;
import tools.jackson.databind.node.ObjectNode;

/** The application of the kind `java`; ../../faults/scenarios/README.md has its contract. */
final class Scenarios {
    private static final JsonNode APP = Programs.JSON.readTree(System.getenv("SCENARIO_APP"));
    private static final Path FOLDER = Path.of(System.getenv("SCENARIO_DIR"));
    private static final boolean HAS_NEW_FIELD = APP.path("has_new_field").asBoolean(false);

    interface Order {
        String name();

        String steps();
    }

    record OldOrder(String name, String steps) implements Order {}

    record NewOrder(String name, String steps, String added) implements Order {}

    static final class Transient extends Exception {
        Transient(String message) {
            super(message);
        }
    }

    static final class Permanent extends Exception {
        Permanent(String message, Throwable cause) {
            super(message, cause);
        }
    }

    private Scenarios() {}

    static void main(String[] arguments) throws Exception {
        Jobs.Builder builder =
                Jobs.builder().queuePrefix(APP.path("queue_prefix").asString(""));
        if (APP.has("enqueue_timeout")) {
            builder.timeout(Programs.seconds(APP.get("enqueue_timeout")));
        }
        Jobs jobs = builder.connect(APP.get("url").asString());
        if (arguments.length == 0) {
            work(jobs);
            return;
        }
        while (IO.readln() instanceof String line) {
            try {
                IO.println("ok " + call(jobs, line.split(" ")));
            } catch (Exception failure) {
                IO.println("error " + failure.toString().replace('\n', ' '));
            }
        }
    }

    @SuppressWarnings("unchecked")
    private static TaskType<Order, Object> task(String name) {
        var own = (ObjectNode) APP.get("tasks").get(name).deepCopy();
        boolean isPartitioned = own.has("partitioned");
        own.remove(List.of("partitioned", "concurrency", "time_limit", "retry_on", "give_up_on"));
        Class<?> type = HAS_NEW_FIELD ? NewOrder.class : OldOrder.class;
        var task = TaskType.named(name, (Class<Order>) type, Object.class).with(Programs.options(own));
        return isPartitioned ? task.partitioned() : task;
    }

    private static Order order(String name, String steps) {
        return HAS_NEW_FIELD ? new NewOrder(name, steps, "new") : new OldOrder(name, steps);
    }

    private static Object call(Jobs jobs, String[] words) throws Exception {
        return switch (words[0]) {
            case "ping" -> "pong";
            case "enqueue" ->
                jobs.enqueue(task(words[1]), order(words[2], words[3]), new JobOptions())
                        .id();
            case "enqueue_at_once" -> {
                Callable<Object> one = () -> jobs.enqueue(task(words[2]), order(words[3], words[4]), new JobOptions());
                try (var threads = Executors.newVirtualThreadPerTaskExecutor()) {
                    for (Future<Object> each :
                            threads.invokeAll(Collections.nCopies(Integer.parseInt(words[1]), one))) {
                        each.get();
                    }
                }
                yield words[1];
            }
            case "debounce" -> {
                JobOptions options = new JobOptions().key("k").rerun().replace().delay(seconds(words[1]));
                yield jobs.enqueue(task(words[2]), order(words[3], words[4]), options)
                        .id();
            }
            case "cancel" -> jobs.find(task(words[1]), words[2]).cancel() ? 1 : 0;
            case "status" ->
                Programs.word(jobs.find(task(words[1]), words[2]).status().state());
            case "await_result" -> jobs.find(task(words[1]), words[2]).result(seconds(words[3]));
            default -> throw new AssertionError("there is no command " + words[0]);
        };
    }

    private static void work(Jobs jobs) throws IOException {
        Worker worker = new Worker(jobs).concurrency(APP.get("slots").intValue());
        if (APP.has("grace")) {
            worker.grace(Programs.seconds(APP.get("grace")));
        }
        APP.get("tasks")
                .forEachEntry((name, own) ->
                        configure(name, own, worker.handle(task(name), (order, job) -> run(order, job, own))));
        report("starting", "worker", "-");
        Programs.atShutdown(worker::close);
        report("ready", "worker", "-");
        try {
            worker.start();
        } catch (RefusedException refusal) {
            System.err.println(refusal);
            Runtime.getRuntime().halt(1);
        }
    }

    private static void configure(String name, JsonNode own, Handler<Order> handler) {
        if (own.has("concurrency")) {
            handler.concurrency(own.get("concurrency").intValue());
        }
        if (own.has("time_limit")) {
            handler.timeLimit(Programs.seconds(own.get("time_limit")));
        }
        if (APP.has("has_final_hook")) {
            handler.onFinalFailure((order, _) -> report("final", order.name(), "-"));
        }
        for (JsonNode each : APP.path("schedules")) {
            if (each.get("task").asString().equals(name)) {
                String label = each.get("name").asString();
                handler.schedule(
                        Schedule.every(Programs.seconds(each.get("every"))).named(label),
                        order(label, each.get("steps").asString()));
            }
        }
    }

    private static Object run(Order order, JobContext job, JsonNode options) throws Exception {
        report("started", order.name(), job.id());
        try {
            for (String step : order.steps().split(",")) {
                perform(order.name(), (step + ":").split(":", -1));
            }
        } catch (Transient | Permanent failure) {
            // A task in Java applies retry_on and give_up_on itself.
            String kind = failure.getClass().getSimpleName();
            boolean isFinal = !options.path("retry_on").asString(kind).equals(kind)
                    || options.path("give_up_on").asString("").equals(kind);
            throw isFinal ? new GiveUpException("no use", failure) : failure;
        }
        report("done", order.name(), order instanceof NewOrder newer ? newer.added : "-");
        return null;
    }

    private static void perform(String name, String[] step) throws Exception {
        switch (step[0]) {
            case "ok" -> {}
            case "sleep" -> Thread.sleep(seconds(step[1]));
            case "hold" -> {
                while (!Files.exists(FOLDER.resolve(name))) {
                    Thread.sleep(50);
                }
            }
            case "release" -> Files.writeString(FOLDER.resolve(step[1]), "");
            case "block" -> blockCarrier(seconds(step[1]));
            case "crash" -> Runtime.getRuntime().halt(137);
            case "fail" -> throw new Transient("this may pass");
            case "reject" -> throw new Permanent("this will not pass", null);
            case "try-again" -> throw new TryAgainException(Duration.ofHours(1), new Transient(step[1]));
            case "give-up" -> throw new GiveUpException("no use", new Transient(step[1]));
            case "wrap" -> throw new Permanent("cannot insert " + "column, ".repeat(80) + name, new Transient(step[1]));
            default -> throw new AssertionError("there is no step " + step[0]);
        }
    }

    /** Keeps its carrier, as a computation does: a native read does not let the virtual thread yield. */
    private static void blockCarrier(Duration time) throws IOException {
        new ProcessBuilder("sleep", String.valueOf(time.toSeconds()))
                .start()
                .getInputStream()
                .readAllBytes();
    }

    private static Duration seconds(String number) {
        return Programs.seconds(Programs.JSON.readTree(number));
    }

    private static void report(String word, String name, String detail) throws IOException {
        Programs.append(
                FOLDER.resolve("events.log"),
                word + " " + name + " " + ProcessHandle.current().pid() + " " + detail);
    }
}
