import com.fasterxml.jackson.annotation.JsonIgnore;
import com.zaxxer.hikari.HikariDataSource;
import disque.Jobs;
import disque.Outbox;
import disque.OutboxSender;
import disque.Task;
import disque.Worker;
import java.sql.Connection;
import java.sql.SQLException;
import java.sql.Statement;
import java.time.Duration;
import java.util.Arrays;
import java.util.Collections;
import java.util.Objects;
import java.util.concurrent.BlockingQueue;
import java.util.concurrent.Callable;
import java.util.concurrent.CountDownLatch;
import java.util.concurrent.ExecutionException;
import java.util.concurrent.Executors;
import java.util.concurrent.Future;
import java.util.concurrent.LinkedBlockingQueue;
import java.util.concurrent.TimeUnit;
import java.util.concurrent.TimeoutException;
import java.util.concurrent.atomic.AtomicInteger;
import java.util.concurrent.locks.LockSupport;
import java.util.function.Consumer;
import javax.sql.DataSource;
import org.jobrunr.configuration.JobRunr;
import org.jobrunr.jobs.lambdas.JobRequest;
import org.jobrunr.jobs.lambdas.JobRequestHandler;
import org.jobrunr.server.BackgroundJobServerConfiguration;
import org.jobrunr.storage.sql.common.SqlStorageProviderFactory;

/** Measures one product for ../__main__.py. Its arguments: a URL or "jobrunr", the database, and the four sizes. */
public final class Benchmark {
    private static final Duration PATIENCE = Duration.ofMinutes(5);
    /** Has the time at which each job has started. */
    private static final BlockingQueue<Long> STARTS = new LinkedBlockingQueue<>();

    private static volatile CountDownLatch unfinished = new CountDownLatch(0);

    /** The job of both products. */
    @Task(name = "empty")
    public record Empty(int number) implements JobRequest {
        @Override
        @JsonIgnore
        public Class<EmptyHandler> getJobRequestHandler() {
            return EmptyHandler.class;
        }
    }

    /** Its code. */
    public static final class EmptyHandler implements JobRequestHandler<Empty> {
        @Override
        public void run(Empty job) {
            // The first job of a round and its last one are enough, so that the main thread sleeps in between.
            if (STARTS.isEmpty()) {
                STARTS.add(System.nanoTime());
            }
            unfinished.countDown();
        }
    }

    private record Product(Consumer<Empty> enqueue, Runnable resume, Runnable pause) {}

    private interface Enqueue {
        /** Returns the time from which the job's wait counts. */
        long run() throws SQLException;
    }

    private Benchmark() {}

    static void main(String[] arguments) throws Exception {
        int[] sizes =
                Arrays.stream(arguments).skip(2).mapToInt(Integer::parseInt).toArray();
        int concurrency = sizes[2];
        var database = new HikariDataSource();
        database.setJdbcUrl(arguments[1]);
        database.setMaximumPoolSize(concurrency + 4);
        Jobs jobs = arguments[0].equals("jobrunr") ? null : Jobs.connect(arguments[0]);
        Product product = jobs == null ? jobRunr(database, concurrency) : disque(jobs, concurrency);
        for (int round = 0; round < sizes[0]; round++) {
            product.pause.run();
            runRound(product, sizes[1], concurrency);
        }
        latency("direct", jobs == null ? Math.ceilDiv(sizes[3], 50) : sizes[3], () -> {
            long began = System.nanoTime();
            product.enqueue.accept(new Empty(0));
            return began;
        });
        if (jobs != null) {
            latencyOfTheOutbox(jobs, database, sizes[3]);
        }
        Runtime.getRuntime().halt(0);
    }

    private static Product disque(Jobs jobs, int concurrency) {
        Worker worker = new Worker(jobs).concurrency(concurrency);
        worker.handle(Empty.class, (task, _) -> {
            new EmptyHandler().run(task);
            return null;
        });
        return new Product(jobs::enqueue, worker::start, worker::close);
    }

    /** Five seconds is JobRunr's shortest poll interval. */
    private static Product jobRunr(DataSource database, int concurrency) {
        var settings = BackgroundJobServerConfiguration.usingStandardBackgroundJobServerConfiguration()
                .andWorkerCount(concurrency)
                .andPollIntervalInSeconds(5);
        var scheduler = JobRunr.configure()
                .useStorageProvider(SqlStorageProviderFactory.using(database))
                .useBackgroundJobServer(settings)
                .initialize()
                .getJobRequestScheduler();
        var server = JobRunr.getBackgroundJobServer();
        while (!server.isAnnounced()) {
            LockSupport.parkNanos(10_000_000);
        }
        return new Product(scheduler::enqueue, server::resumeProcessing, server::pauseProcessing);
    }

    /** The phase `run` begins with its first job, so the wait for a poll does not count. */
    private static void runRound(Product product, int count, int concurrency)
            throws InterruptedException, ExecutionException, TimeoutException {
        unfinished = new CountDownLatch(count);
        STARTS.clear();
        var numbers = new AtomicInteger();
        Callable<Object> producer = Executors.callable(() -> {
            for (int number = numbers.getAndIncrement(); number < count; number = numbers.getAndIncrement()) {
                product.enqueue.accept(new Empty(number));
            }
        });
        IO.println("begin");
        long began = System.nanoTime();
        try (var threads = Executors.newVirtualThreadPerTaskExecutor()) {
            for (Future<Object> each : threads.invokeAll(Collections.nCopies(concurrency, producer))) {
                each.get();
            }
        }
        IO.println("enqueue " + (System.nanoTime() - began));
        if (unfinished.getCount() != count) {
            throw new IllegalStateException("the paused worker has run jobs");
        }
        // The script reads the CPU times meanwhile.
        Thread.sleep(100);
        IO.println("begin");
        Thread.sleep(100);
        product.resume.run();
        long first = nextStart();
        if (!unfinished.await(PATIENCE.toSeconds(), TimeUnit.SECONDS)) {
            throw new TimeoutException("jobs are missing");
        }
        IO.println("run " + (System.nanoTime() - first));
    }

    /** Wakes the sender after the commit, as the starter does. */
    private static void latencyOfTheOutbox(Jobs jobs, DataSource database, int samples) throws Exception {
        var outbox = new Outbox();
        try (Connection transaction = database.getConnection();
                Statement statement = transaction.createStatement();
                var sender = new OutboxSender(jobs, outbox, database, Duration.ofMillis(250))) {
            statement.execute(outbox.createTableSql());
            transaction.setAutoCommit(false);
            sender.start();
            latency("committed", samples, () -> {
                outbox.within(transaction, jobs).enqueue(new Empty(0));
                transaction.commit();
                long committed = System.nanoTime();
                sender.wake();
                return committed;
            });
        }
    }

    /** The first tenth of the samples only warms the code up. */
    private static void latency(String name, int samples, Enqueue enqueue) throws Exception {
        var line = new StringBuilder(name);
        for (int sample = -samples / 10; sample < samples; sample++) {
            Thread.sleep(20);
            STARTS.clear();
            long began = enqueue.run();
            long wait = nextStart() - began;
            line.append(sample < 0 ? "" : " " + wait);
        }
        IO.println(line);
    }

    private static long nextStart() throws InterruptedException {
        return Objects.requireNonNull(STARTS.poll(PATIENCE.toSeconds(), TimeUnit.SECONDS), "no job has started");
    }
}
