import com.google.gson.Gson;
import java.io.IOException;
import java.io.PrintWriter;
import java.io.StringWriter;
import java.util.List;
import java.util.concurrent.CompletableFuture;
import java.util.concurrent.ExecutionException;
import java.util.concurrent.FutureTask;
import java.util.concurrent.TimeUnit;
import java.util.concurrent.TimeoutException;

/** A worker on Jedis or Lettuce, with a heartbeat for jobs of any length. Replace perform with your own code. */
public final class Worker {
    private static final int LEASE = Integer.parseInt(System.getenv().getOrDefault("DISQUE_LEASE", "60"));

    private record Mail(String to, double seconds) {}

    /** Runs one job. It must be safe to repeat. An exception or an Error retries it. */
    private static Void perform(String id, String body) throws Exception {
        var mail = new Gson().fromJson(body, Mail.class);
        System.out.println("sending " + id + " to " + mail.to());
        Thread.sleep((long) (mail.seconds() * 1000));
        if (mail.to().endsWith("@down.example")) {
            throw new IOException("the mail server is down");
        }
        return null;
    }

    /** Calls perform in a thread, renews the job's lease until that returns, and reports the outcome. */
    private static void run(Connection disque, String id, String body, Object token) throws InterruptedException {
        // Our packages write these two bodies, which perform would misread.
        if (body.startsWith("{\"$after\":")) {
            report(disque, "NACK", id, "TOKEN", token, "DEAD", "REASON", "only a package can run this body");
            return;
        }
        if (body.equals("{\"$barrier\":true}")) {
            report(disque, "ACKJOB", id, "TOKEN", token);
            return;
        }
        var job = new FutureTask<>(() -> perform(id, body));
        new Thread(job).start();
        while (true) {
            try {
                job.get(LEASE * 1000L / 3, TimeUnit.MILLISECONDS);
                // A success counts even if the lease has ended meanwhile.
                report(disque, "ACKJOB", id, "TOKEN", token);
                return;
            } catch (TimeoutException isRunning) {
                report(disque, "WORKING", id, "FOR", LEASE, "TOKEN", token);
            } catch (ExecutionException failure) {
                var trace = new StringWriter();
                failure.getCause().printStackTrace(new PrintWriter(trace));
                report(disque, "NACK", id, "TOKEN", token, "REASON", trace);
                return;
            }
        }
    }

    private static void report(Connection disque, String command, Object... arguments) throws InterruptedException {
        try {
            disque.call(command, arguments);
        } catch (Connection.Refused | Connection.Unavailable error) {
            System.err.println(command + " has failed for " + arguments[0] + ": " + error.getMessage());
        }
    }

    private static void work(Connection disque) throws Connection.Refused, InterruptedException {
        long declareAt = System.nanoTime();
        while (!disque.isStopping) {
            if (System.nanoTime() - declareAt >= 0) {
                // States the options of the queue's jobs.
                // Repeating that tells the server that this version still runs.
                report(disque, "DECLARE", "emails", "MAXDELIVERIES", 20);
                declareAt = System.nanoTime() + TimeUnit.SECONDS.toNanos(5);
                continue;
            }
            try {
                var reply = disque.call("GETJOB", "TIMEOUT", 1000, "LEASE", LEASE, "WITHTOKEN", "FROM", "emails");
                if (reply instanceof List<?> jobs && !jobs.isEmpty() && jobs.get(0) instanceof List<?> job) {
                    run(disque, (String) job.get(1), (String) job.get(2), job.get(4));
                }
            } catch (Connection.Unavailable outage) {
                System.err.println("no node is available");
            }
        }
    }

    public static void main(String[] args) throws Exception {
        var status = new CompletableFuture<Integer>();
        try (var disque = new Connection()) {
            // At SIGTERM or SIGINT, this waits for the running job. Without halt, the exit status would be the signal's.
            Runtime.getRuntime().addShutdownHook(new Thread(() -> {
                disque.isStopping = true;
                Runtime.getRuntime().halt(status.join());
            }));
            work(disque);
            status.complete(0);
        } finally {
            status.complete(1);
        }
    }
}
