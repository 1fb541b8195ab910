package disque;

import java.sql.SQLException;
import java.time.Duration;
import java.util.ArrayList;
import java.util.HashMap;
import java.util.List;
import java.util.Map;
import java.util.Objects;
import java.util.concurrent.CompletableFuture;
import java.util.concurrent.ConcurrentHashMap;
import java.util.concurrent.Semaphore;
import java.util.concurrent.TimeUnit;
import java.util.function.Supplier;
import javax.sql.DataSource;
import org.slf4j.Logger;
import org.slf4j.LoggerFactory;

/** Sends the committed rows of an {@link Outbox} to the cluster. One sender, of any language, sends at a time. */
public final class OutboxSender implements AutoCloseable {
    /** A round starts sends for so long. With their timeout, it then ends within its lock's ten seconds. */
    private static final Duration ROUND = Duration.ofSeconds(4);

    private static final Duration QUEUE_PAUSE = Duration.ofSeconds(2);
    private static final Duration WARNING_PERIOD = Duration.ofSeconds(10);
    private static final Duration LONGEST_STOP = Duration.ofSeconds(15);
    /** After a commit, the sender asks so often for a lock that another one has. */
    private static final int EAGER_MILLIS = 10;

    private static final Logger LOG = LoggerFactory.getLogger(OutboxSender.class);

    private final Cluster cluster;
    private final OutboxTable table;
    private final Duration poll;
    private final Semaphore wakeUps = new Semaphore(0);
    private final Map<String, Deadline> pausedQueues = new ConcurrentHashMap<>();
    private final Map<String, Deadline> warnings = new ConcurrentHashMap<>();
    private volatile Thread thread;
    private volatile long oldestMillis;
    private volatile long lastCheck = System.nanoTime();

    private enum Round {
        IDLE,
        LOCKED,
        WORKED
    }

    /** Looks for rows once in each `poll`, and after each {@link #wake}. */
    public OutboxSender(Jobs jobs, Outbox outbox, DataSource database, Duration poll) {
        cluster = jobs.cluster();
        table = new OutboxTable(database, outbox);
        this.poll = Durations.positive("the outbox's poll", poll);
    }

    public synchronized void start() {
        if (thread == null) {
            thread = Thread.ofPlatform().daemon().name("disque-outbox").unstarted(this::sendUntilClosed);
            thread.start();
        }
    }

    /** Makes the sender look now. Call it after a commit. */
    public void wake() {
        if (wakeUps.availablePermits() == 0) {
            wakeUps.release();
        }
    }

    /** Sends the due rows in this thread, unless another sender is at work. A row that fails stays in the table. */
    public void flush() throws SQLException {
        var paused = new HashMap<String, Deadline>();
        Round round;
        do {
            round = round(paused, Duration.ofDays(1));
        } while (round == Round.WORKED);
    }

    /** Returns the age that the oldest row had at the last check, or 0. */
    public Duration oldestRowAge() {
        return Duration.ofMillis(oldestMillis);
    }

    /** Returns the time since that check, which grows while the database fails. */
    public Duration lastCheckAge() {
        return Duration.ofNanos(System.nanoTime() - lastCheck);
    }

    /** Waits for the present round. */
    @Override
    public synchronized void close() {
        Thread stopping = thread;
        thread = null;
        if (stopping != null) {
            wakeUps.release();
            Threads.waitFor(() -> stopping.join(LONGEST_STOP));
        }
    }

    private void sendUntilClosed() {
        String lastError = null;
        boolean isChecked = false;
        Deadline eagerUntil = Deadline.after(Duration.ZERO);
        while (thread == Thread.currentThread()) {
            long pause = poll.toMillis();
            try {
                if (!isChecked && !table.isPostgres()) {
                    LOG.info("disque_outbox: the database is not PostgreSQL, so no rows are sent");
                    return;
                }
                isChecked = true;
                Round round = round(pausedQueues, QUEUE_PAUSE);
                pause = round == Round.WORKED
                        ? 0
                        : round == Round.LOCKED && !eagerUntil.hasPassed() ? EAGER_MILLIS : pause;
                lastError = null;
            } catch (SQLException | RuntimeException failure) {
                String error =
                        failure instanceof SQLException sql ? table.outbox().explain(sql) : failure.toString();
                if (!Objects.equals(error, lastError)) {
                    LOG.warn("disque_outbox: the table cannot be used: {}", error);
                }
                lastError = error;
                pause = Math.max(pause, QUEUE_PAUSE.toMillis());
            }
            long millis = pause;
            if (Threads.waitFor(() -> wakeUps.tryAcquire(millis, TimeUnit.MILLISECONDS))) {
                eagerUntil = Deadline.after(poll);
            }
        }
    }

    private Round round(Map<String, Deadline> paused, Duration pause) throws SQLException {
        paused.values().removeIf(Deadline::hasPassed);
        OutboxTable.Check check = table.check(paused.keySet());
        oldestMillis = check.oldestMillis();
        lastCheck = System.nanoTime();
        if (!check.hasDueRow()) {
            return Round.IDLE;
        }
        String owner = AddWords.token();
        Deadline end = Deadline.after(ROUND);
        if (!table.lock(owner)) {
            return Round.LOCKED;
        }
        List<OutboxRow> rows = table.dueRows(paused.keySet());
        var sent = new ArrayList<Long>();
        var failures = new ArrayList<OutboxTable.Failure>();
        List<Sending> sendings = sendAll(rows, end);
        for (int index = 0; index < rows.size(); index++) {
            OutboxRow row = rows.get(index);
            if (sendings.get(index).failure instanceof OutboxTable.Failure failure) {
                failures.add(failure);
                warn(row.queue(), failure.error());
                if (!failure.isOwn()) {
                    paused.put(row.queue(), Deadline.after(pause));
                }
            } else if (sendings.get(index).letsOthersPass) {
                sent.add(row.id());
            }
        }
        if (!failures.isEmpty()) {
            table.record(failures);
        }
        table.deleteAndUnlock(sent, owner);
        return Round.WORKED;
    }

    /** How a row's turn has ended. Without a failure, `letsOthersPass` says whether it was sent. */
    private record Sending(OutboxTable.Failure failure, boolean letsOthersPass) {}

    /** Sends the rows concurrently, but each only after the earlier rows with its group or its key. */
    private List<Sending> sendAll(List<OutboxRow> rows, Deadline end) {
        var latest = new HashMap<List<String>, CompletableFuture<Sending>>();
        var all = new ArrayList<CompletableFuture<Sending>>();
        for (OutboxRow row : rows) {
            var earlier = row.chains().stream()
                    .map(latest::get)
                    .filter(Objects::nonNull)
                    .toList();
            Supplier<Sending> turn =
                    () -> earlier.stream().allMatch(each -> each.join().letsOthersPass) && !end.hasPassed()
                            ? send(row)
                            : new Sending(null, false);
            CompletableFuture<Sending> sending =
                    CompletableFuture.supplyAsync(turn, rows.size() == 1 ? Runnable::run : Thread::startVirtualThread);
            row.chains().forEach(chain -> latest.put(chain, sending));
            all.add(sending);
        }
        return all.stream().map(CompletableFuture::join).toList();
    }

    private Sending send(OutboxRow row) {
        if (row.job() == null) {
            return new Sending(new OutboxTable.Failure(row.id(), row.defect(), true), true);
        }
        Deadline deadline = Deadline.after(Jobs.DEFAULT_TIMEOUT);
        var call = new Call(deadline, _ -> {
            List<Object> words =
                    AddWords.addJob(row.job(), row.job().options(), ServerStore.replicationMillis(deadline));
            // Any sending may be a repeat, which only this option makes the node look for.
            words.add("WITHSTATE");
            return words;
        });
        try {
            cluster.call(call.resendUntil(deadline).background());
            return new Sending(null, true);
        } catch (DisqueException failure) {
            boolean isOwn = failure instanceof RefusedException refusal
                    && (refusal.isAboutTheCommand() || asksForTooManyReplicas(row, refusal));
            return new Sending(new OutboxTable.Failure(row.id(), failure.getMessage(), isOwn), isOwn);
        }
    }

    private boolean asksForTooManyReplicas(OutboxRow row, RefusedException refusal) {
        if (!refusal.code().equals("NOREPL")) {
            return false;
        }
        try {
            return !cluster.checkPeers(Deadline.afterMillis(500))
                    && row.job().options().has("replicate")
                    && refusal.getMessage().contains("Not enough reachable");
        } catch (DisqueException _) {
            return false;
        }
    }

    private void warn(String queue, String error) {
        warnings.values().removeIf(Deadline::hasPassed);
        if (warnings.putIfAbsent(queue, Deadline.after(WARNING_PERIOD)) == null) {
            LOG.warn("disque_outbox: a job for {} is not sent: {}", queue, error);
        }
    }
}
