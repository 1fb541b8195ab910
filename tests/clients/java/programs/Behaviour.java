import disque.JobFailedException;
import disque.JobHandle;
import disque.JobOptions;
import disque.JobStatus;
import disque.Jobs;
import disque.NoResultException;
import disque.RefusedException;
import disque.ReplyLostException;
import disque.TaskType;
import disque.Worker;
import java.io.IOException;
import java.nio.file.Files;
import java.nio.file.Path;
import java.security.GeneralSecurityException;
import java.security.KeyStore;
import java.security.cert.CertificateFactory;
import java.time.Duration;
import java.util.Arrays;
import java.util.List;
import java.util.Map;
import java.util.Objects;
import java.util.concurrent.TimeoutException;
import java.util.concurrent.atomic.AtomicInteger;
import java.util.concurrent.locks.LockSupport;
import javax.net.ssl.SSLContext;
import javax.net.ssl.TrustManagerFactory;
import tools.jackson.databind.JsonNode;

/** The Java program of the table of behaviour. ../../behaviour/conftest.py describes it. */
final class Behaviour {
    record Data(Object value) {}

    private Behaviour() {}

    static void main() throws Exception {
        trust(Path.of(System.getenv("SSL_CERT_FILE")));
        while (IO.readln() instanceof String line) {
            JsonNode request = Programs.JSON.readTree(line);
            Object reply;
            try (Jobs jobs = Jobs.builder()
                    .timeout(Programs.PATIENCE)
                    .connect(request.get("url").asString())) {
                reply = answer(jobs, request);
            } catch (RuntimeException failure) {
                reply = describe(failure);
            }
            IO.println(Programs.JSON.writeValueAsString(reply));
        }
    }

    private static Object answer(Jobs jobs, JsonNode request) throws TimeoutException {
        var task = TaskType.named(request.get("queue").asString(), Data.class, Object.class);
        JobOptions options = Programs.options(request.path("options"));
        JobHandle<Object> job =
                request.has("id") ? jobs.find(task, request.get("id").asString()) : null;
        return switch (request.get("method").asString()) {
            case "enqueue" ->
                Map.of(
                        "id",
                        jobs.enqueue(task, new Data(null), job == null ? options : options.after(List.of(job)))
                                .id());
            case "enqueue_many" -> {
                List<Data> keys = request.get("keys")
                        .valueStream()
                        .map(key -> new Data(key.asString()))
                        .toList();
                yield jobs.enqueueMany(task, keys, options, each -> (String) each.value).stream()
                        .map(JobHandle::id)
                        .toList();
            }
            case "status" -> {
                JobStatus status = job.status();
                yield Arrays.asList(Programs.word(status.state()), status.attempt(), status.error());
            }
            case "progress" -> progress(job.status());
            case "result" -> job.result(Programs.PATIENCE);
            case "cancel" -> job.cancel();
            case "cancel_batch" -> job.cancelBatch();
            case "work" -> work(jobs, task.with(options), request.get("does").asString());
            default -> "unsupported";
        };
    }

    private static Object progress(JobStatus status) {
        if (status.batch() == null) {
            return null;
        }
        JobStatus.Counts counts = status.batch().members();
        return List.of(counts.total(), counts.open(), counts.succeeded(), counts.failed(), status.isPartial());
    }

    private static int work(Jobs jobs, TaskType<Data, Object> task, String does) {
        var attempt = new AtomicInteger();
        Worker worker =
                new Worker(jobs).concurrency(1).grace(does.equals("outlast") ? Duration.ZERO : Programs.PATIENCE);
        worker.handle(task, (data, job) -> {
            attempt.set(job.attempt());
            worker.stop();
            if (does.equals("fail")) {
                throw new IllegalStateException("broken");
            }
            while (does.equals("outlast") && job.stopReason() == null) {
                LockSupport.park();
            }
            return data.value;
        });
        worker.run();
        return attempt.get();
    }

    private static String describe(RuntimeException failure) {
        return switch (failure) {
            case JobFailedException failed ->
                "failed: " + Objects.requireNonNullElse(failed.status().error(), "");
            case NoResultException _ -> "forgotten";
            case ReplyLostException _ -> "lost";
            case RefusedException refusal -> refusal.code().equals("NOPERM") ? "denied" : "refused";
            case IllegalArgumentException _ -> "invalid";
            default -> failure.toString();
        };
    }

    private static void trust(Path authority) throws GeneralSecurityException, IOException {
        var store = KeyStore.getInstance(KeyStore.getDefaultType());
        store.load(null);
        try (var file = Files.newInputStream(authority)) {
            store.setCertificateEntry(
                    "authority", CertificateFactory.getInstance("X.509").generateCertificate(file));
        }
        var managers = TrustManagerFactory.getInstance(TrustManagerFactory.getDefaultAlgorithm());
        managers.init(store);
        var context = SSLContext.getInstance("TLS");
        context.init(null, managers.getTrustManagers(), null);
        SSLContext.setDefault(context);
    }
}
