package disque;

import java.time.Duration;
import java.util.ArrayList;
import java.util.Comparator;
import java.util.List;

/**
 * Decides what a worker fetches next, so that its tasks share the slots. docs/internals/workers.md has the rules.
 *
 * <p>A fetch reserves its slots while it is open, and a task is in at most one open fetch. So no job is leased that
 * cannot start.
 */
final class Slots {
    private static final int BLOCK_MILLIS = 1000;
    /** The timeout of a fetch that leaves out tasks only to get more jobs of the others. */
    private static final int GLANCE_MILLIS = 2;

    private static final Duration ACTIVITY = Duration.ofSeconds(10);
    private static final long LONGEST_POSTPONEMENT = Duration.ofMinutes(1).toNanos();

    private final int total;
    private final List<Lane> lanes;
    private int free;
    private boolean isClosed;
    /** The tasks whose jobs the last fetch could not take enough of, because of another task's limit. */
    private List<Lane> heldBack = List.of();

    /** The state of one task. */
    static final class Lane {
        final Handler<?> handler;
        private int running;
        /** The count of the open fetch that lists the task, or 0. */
        private int fetching;

        private boolean hasBacklog;
        private long turn = System.nanoTime();
        private Deadline activeUntil = Deadline.after(ACTIVITY);

        private Lane(Handler<?> handler) {
            this.handler = handler;
        }
    }

    record Fetch(List<Lane> lanes, int count, int millis) {
        List<Object> words(int timeout) {
            var words = new ArrayList<Object>(List.of("GETJOB", "TIMEOUT", timeout, "COUNT", count));
            words.addAll(Delivery.FIELDS);
            for (Lane lane : lanes) {
                words.addAll(List.of("QUEUE", lane.handler.queue));
                if (lane.handler.type.isPartitioned()) {
                    words.addAll(List.of("PATTERN", lane.handler.queue + "/*"));
                }
            }
            return words;
        }

        Lane laneOf(String queue) {
            return lanes.stream()
                    .filter(each -> Partitions.belongsTo(queue, each.handler.queue))
                    .max(Comparator.comparingInt(each -> each.handler.queue.length()))
                    .orElseThrow();
        }
    }

    Slots(List<Handler<?>> handlers, int total) {
        this.total = total;
        free = total;
        lanes = handlers.stream().map(Lane::new).toList();
    }

    /** Returns how many fetches can be open at once: one, and another for each task that the first may leave out. */
    int mostFetches() {
        long limited = lanes.stream()
                .filter(each -> each.handler.concurrency < total || each.handler.type.isPartitioned())
                .count();
        return (int) Math.min(lanes.size(), 1 + limited);
    }

    /** Waits until a fetch can open. Returns null after {@link #close}. */
    synchronized Fetch next() throws InterruptedException {
        while (!isClosed) {
            if (plan() instanceof Fetch fetch) {
                free -= fetch.count;
                fetch.lanes.forEach(lane -> lane.fetching = fetch.count);
                return fetch;
            }
            wait(BLOCK_MILLIS);
        }
        return null;
    }

    /** Ends a fetch, which has got one job for each element of `served`. */
    synchronized void finish(Fetch fetch, List<Lane> served) {
        long now = System.nanoTime();
        boolean isFull = served.size() == fetch.count;
        boolean wasReached = !isFull;
        for (Lane lane : fetch.lanes.reversed()) {
            boolean isServed = served.contains(lane);
            wasReached |= isServed;
            lane.hasBacklog = isServed || lane.hasBacklog && !wasReached;
            lane.fetching = 0;
            if (isServed) {
                lane.turn = Math.max(lane.turn, now);
                lane.activeUntil = Deadline.after(ACTIVITY);
            }
        }
        served.forEach(lane -> lane.running++);
        free += fetch.count - served.size();
        heldBack = isFull && fetch.millis != GLANCE_MILLIS && fetch.lanes.size() > 1 ? served : List.of();
        notifyAll();
    }

    /** Frees the slot of a job. A long job postpones its task's turn. */
    synchronized void release(Lane lane, long tookNanos) {
        lane.running--;
        lane.turn = Math.max(lane.turn, System.nanoTime() + Math.min(tookNanos, LONGEST_POSTPONEMENT));
        free++;
        notifyAll();
    }

    synchronized void close() {
        isClosed = true;
        notifyAll();
    }

    private Fetch plan() {
        List<Lane> ready = lanes.stream()
                .filter(lane -> lane.fetching == 0 && room(lane) > 0)
                .sorted(Comparator.<Lane>comparingInt(lane -> lane.running).thenComparingLong(lane -> lane.turn))
                .toList();
        if (ready.isEmpty()) {
            return null;
        }
        int count = countFor(ready);
        List<Lane> wider = ready.stream()
                .filter(lane -> heldBack.contains(lane) && room(lane) > count)
                .toList();
        boolean othersAreIdle = ready.stream().noneMatch(lane -> lane.hasBacklog && !wider.contains(lane));
        if (!wider.isEmpty() && othersAreIdle && countFor(wider) > count) {
            heldBack = List.of();
            return new Fetch(wider, countFor(wider), GLANCE_MILLIS);
        }
        return new Fetch(ready, count, BLOCK_MILLIS);
    }

    /** COUNT serves the queues round-robin, so a task that lags behind catches up by single jobs. */
    private int countFor(List<Lane> listed) {
        int most = listed.getLast().running;
        return listed.stream().anyMatch(lane -> lane.hasBacklog && lane.running + 1 < most)
                ? 1
                : listed.stream().mapToInt(this::room).min().orElseThrow();
    }

    /** Returns how many jobs the task may start. Each active partitioned task has a tenth of the slots reserved. */
    private int room(Lane lane) {
        int reserved = 0;
        for (Lane other : lanes) {
            if (other != lane && other.handler.type.isPartitioned() && !other.activeUntil.hasPassed()) {
                reserved +=
                        Math.max(0, Math.min(total / 10, other.handler.concurrency) - other.running - other.fetching);
            }
        }
        int own = lane.handler.type.isPartitioned() ? Math.min(free, total / 10 - lane.running) : 0;
        return Math.min(lane.handler.concurrency - lane.running, Math.max(own, free - Math.min(reserved, total / 2)));
    }
}
