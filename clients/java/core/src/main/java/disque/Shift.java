package disque;

import java.time.Duration;
import java.util.List;
import java.util.Map;
import java.util.Set;
import java.util.concurrent.ConcurrentHashMap;
import java.util.concurrent.CountDownLatch;
import java.util.concurrent.ExecutorService;
import java.util.concurrent.Executors;
import java.util.concurrent.atomic.AtomicInteger;
import java.util.concurrent.atomic.AtomicReference;
import org.slf4j.Logger;
import org.slf4j.LoggerFactory;

/** One run of a worker, from its start to the end of its shutdown. It owns the worker's threads. */
final class Shift {
    private static final int TICK_MILLIS = 50;
    private static final int RETRY_MILLIS = 250;
    private static final int CHECK_MILLIS = 1000;
    private static final Duration DECLARATION_PERIOD = Duration.ofSeconds(5);
    /** How long jobs get to stop and to be given back, after the grace period. */
    private static final Duration LAST_WAIT = Duration.ofSeconds(5);

    private static final int RENEWING_THREADS = 8;
    private static final Logger LOG = LoggerFactory.getLogger(Worker.class);

    private final Worker worker;
    private final Cluster cluster;
    private final List<Handler<?>> handlers;
    private final Slots slots;
    private final Set<Report> running = ConcurrentHashMap.newKeySet();
    /** The latest failure of each kind of command that keeps failing. */
    private final Map<String, String> troubles = new ConcurrentHashMap<>();

    private final AtomicReference<Deadline> graceEnd = new AtomicReference<>();
    private final AtomicInteger fetchers = new AtomicInteger();
    private final CountDownLatch ended = new CountDownLatch(1);
    private volatile boolean isDeclared;

    Shift(Worker worker, List<Handler<?>> handlers, int slotCount) {
        this.worker = worker;
        this.handlers = handlers;
        cluster = worker.jobs.cluster();
        slots = new Slots(handlers, slotCount);
    }

    void start() {
        if (declare() instanceof RefusedException refusal && (refusal.isAboutAccess() || refusal.isAboutTheCommand())) {
            ended.countDown();
            throw refusal;
        }
        fetchers.set(slots.mostFetches());
        for (int number = 0; number < slots.mostFetches(); number++) {
            Threads.start("fetch", this::fetchUntilStopped);
        }
        Threads.HELPERS.execute(this::keepDeclaring);
        Threads.start("leases", this::superviseUntilEnd);
    }

    void stop() {
        graceEnd.compareAndSet(null, Deadline.after(worker.grace));
        slots.close();
    }

    void awaitEnd() {
        Threads.waitFor(() -> {
            ended.await();
            return null;
        });
    }

    boolean hasEnded() {
        return ended.getCount() == 0;
    }

    int runningJobs() {
        return running.size();
    }

    String trouble() {
        return troubles.values().stream().findFirst().orElse(null);
    }

    private boolean isStopping() {
        return graceEnd.get() != null;
    }

    /** Returns the first failure, or null. A refusal does not keep the other tasks from being declared or fetched. */
    private DisqueException declare() {
        DisqueException first = null;
        for (Handler<?> handler : handlers) {
            for (boolean isCron : new boolean[] {false, true}) {
                try {
                    List<Object> words = isCron ? handler.declarationOfSchedules() : handler.declaration();
                    cluster.call(
                            Call.of(Deadline.after(Jobs.DEFAULT_TIMEOUT), words).background());
                } catch (RefusedException refusal) {
                    // A worker without schedules needs no permission for them.
                    boolean isHarmless =
                            isCron && !handler.hasSchedules() && refusal.code().equals("NOPERM");
                    first = first != null || isHarmless
                            ? first
                            : new RefusedException(
                                    refusal.getMessage() + " (for the task " + handler.type.name() + ")");
                } catch (DisqueException failure) {
                    return note("declare its tasks", failure);
                }
            }
        }
        isDeclared = true;
        return note("declare its tasks", first);
    }

    private void keepDeclaring() {
        Deadline next = Deadline.after(DECLARATION_PERIOD);
        while (!isStopping()) {
            Threads.pause(isDeclared ? CHECK_MILLIS : RETRY_MILLIS);
            if (!isStopping() && (!isDeclared || next.hasPassed())) {
                next = Deadline.after(DECLARATION_PERIOD.minusMillis(CHECK_MILLIS / 2));
                declare();
            }
            try {
                cluster.checkPeers(Deadline.after(Jobs.DEFAULT_TIMEOUT));
            } catch (DisqueException failure) {
                LOG.debug("the worker cannot list the nodes", failure);
            }
        }
    }

    private void fetchUntilStopped() {
        try {
            while (!isDeclared && !isStopping()) {
                Threads.pause(TICK_MILLIS);
            }
            while (Threads.waitFor(slots::next) instanceof Slots.Fetch fetch) {
                if (note("fetch jobs", fetch(fetch)) != null && !isStopping()) {
                    Threads.pause(RETRY_MILLIS);
                }
            }
        } finally {
            fetchers.decrementAndGet();
        }
    }

    /** Returns its failure, or null. */
    private Throwable fetch(Slots.Fetch fetch) {
        List<Delivery> deliveries;
        try {
            Deadline deadline = Deadline.after(Jobs.DEFAULT_TIMEOUT.plusMillis(fetch.millis()));
            // A resent fetch must not lease jobs for a worker that has begun to stop meanwhile.
            Call call = new Call(
                            deadline,
                            _ -> isStopping() ? List.of("ECHO", "") : fetch.words(cluster.blockMillis(fetch.millis())))
                    .resendUntil(deadline);
            deliveries = cluster.call(call.unlimited(fetch.millis())) instanceof List<?> rows
                    ? rows.stream().map(Delivery::of).toList()
                    : List.of();
        } catch (RuntimeException | OutOfMemoryError failure) {
            slots.finish(fetch, List.of());
            return failure;
        }
        List<Slots.Lane> served =
                deliveries.stream().map(each -> fetch.laneOf(each.queue())).toList();
        slots.finish(fetch, served);
        for (int index = 0; index < served.size(); index++) {
            begin(served.get(index), deliveries.get(index));
        }
        return null;
    }

    private void begin(Slots.Lane lane, Delivery delivery) {
        var attempt = new Attempt<>(worker, lane.handler, delivery);
        var report = new Report(cluster, attempt, new Lease(cluster, attempt.job));
        running.add(report);
        Thread.ofVirtual().name("disque-job").start(() -> {
            long began = System.nanoTime();
            try {
                report.run();
            } finally {
                running.remove(report);
                slots.release(lane, System.nanoTime() - began);
            }
        });
    }

    /** Renews leases, enforces time limits, and ends the shutdown. */
    private void superviseUntilEnd() {
        ExecutorService renewing = Executors.newFixedThreadPool(
                RENEWING_THREADS,
                Thread.ofPlatform().daemon().name("disque-renew").factory());
        Deadline last = null;
        try {
            while (last == null || !last.hasPassed()) {
                if (fetchers.get() == 0 && running.isEmpty()) {
                    return;
                }
                if (last == null && isStopping() && graceEnd.get().hasPassed()) {
                    last = Deadline.after(LAST_WAIT);
                }
                for (Report each : running) {
                    each.attempt().enforceTimeLimit();
                    if (last != null) {
                        each.attempt().job.stop(StopReason.SHUTDOWN);
                    }
                    if (each.lease().claimRenewal()) {
                        renewing.execute(each.lease()::renew);
                    }
                }
                Threads.pause(TICK_MILLIS);
            }
            running.forEach(each -> LOG.warn(
                    "job {} of {} has outlasted the shutdown, and runs again when its lease ends",
                    each.attempt().job.id(),
                    each.attempt().job.queue()));
        } finally {
            renewing.shutdownNow();
            ended.countDown();
        }
    }

    /** Logs when a kind of command begins to fail, and when it works again. Returns the failure. */
    private <E extends Throwable> E note(String what, E failure) {
        if (failure == null) {
            if (troubles.remove(what) != null) {
                LOG.info("the worker can {} again", what);
            }
        } else {
            String text = "the worker cannot " + what + ": " + failure.getMessage();
            if (troubles.put(what, text) == null) {
                LOG.warn(text);
            }
        }
        return failure;
    }
}
