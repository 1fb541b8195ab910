package disque.test;

import disque.JobStatus;
import disque.JobStatus.State;
import disque.JobStore;
import disque.Jobs;
import disque.NewJob;
import disque.TaskType;
import disque.Worker;
import java.time.Duration;
import java.util.Collections;
import java.util.LinkedHashMap;
import java.util.List;
import java.util.Map;
import java.util.Objects;
import java.util.Optional;
import java.util.stream.Stream;

/**
 * Records jobs instead of sending them, and runs them when a test says so. Data and options are checked and encoded as
 * they are for a server. Delays, keys and limits have no effect, and a job is recorded even if its transaction rolls
 * back.
 */
public final class CapturedJobs implements JobStore {
    /** Ends a chain of successors that never would. */
    private static final int MOST_RUNS = 100_000;

    private final Map<String, Entry> entries = new LinkedHashMap<>();
    private int count;

    private static final class Entry {
        private final String id;
        private final NewJob job;
        private State state = State.WAITING;
        private String result;
        private String error;
        private Entry successor;

        Entry(String id, NewJob job) {
            this.id = id;
            this.job = job;
        }
    }

    /** Returns a client that enqueues into this capture, for a test without Spring. */
    public Jobs client() {
        return Jobs.builder().into(this);
    }

    /** Returns the jobs that have not run, oldest first. */
    public synchronized List<NewJob> waiting() {
        return entries.values().stream()
                .filter(each -> each.state == State.WAITING)
                .map(each -> each.job)
                .toList();
    }

    /** Returns the data of those that belong to one task. */
    public <T> List<T> waiting(Class<T> task) {
        String name = TaskType.of(task).name();
        return waiting().stream()
                .filter(job -> job.task().equals(name))
                .map(job -> job.data(task))
                .toList();
    }

    /** Forgets all jobs. */
    public synchronized void clear() {
        entries.clear();
    }

    /**
     * Runs each waiting job once, in this thread, and also the jobs that those add. It stops at the first job that
     * throws, and throws the same. Call it again to run the rest.
     */
    public void runAll(Worker worker) throws Exception {
        for (int runs = 0; takeNext() instanceof Entry entry; runs++) {
            if (runs == MOST_RUNS) {
                throw new IllegalStateException("the tasks keep adding jobs, such as one of " + entry.job.task());
            }
            try {
                succeed(entry, worker.perform(entry.job, entry.id, 1));
            } catch (Exception | Error failure) {
                fail(entry, failure.toString());
                throw failure;
            }
        }
    }

    private synchronized Entry takeNext() {
        for (Entry entry : entries.values()) {
            if (entry.state != State.WAITING || members(entry).anyMatch(each -> !each.state.hasEnded())) {
                continue;
            }
            if (entry.job.needsSuccess() && members(entry).anyMatch(each -> each.state != State.SUCCEEDED)) {
                fail(entry, "a member has not succeeded");
                return takeNext();
            }
            entry.state = State.RUNNING;
            return entry;
        }
        return null;
    }

    private synchronized void succeed(Entry entry, Worker.Performed performed) {
        entry.state = State.SUCCEEDED;
        entry.result = performed.result();
        entry.successor = performed.successor() == null ? null : entries.get(add(performed.successor()));
    }

    private synchronized void fail(Entry entry, String error) {
        entry.state = State.FAILED;
        entry.error = error;
    }

    /** Returns each member's last successor. */
    private Stream<Entry> members(Entry callback) {
        return callback.job.members().stream()
                .map(entries::get)
                .map(member -> Stream.iterate(member, Objects::nonNull, each -> each.successor)
                        .reduce((_, later) -> later))
                .flatMap(Optional::stream);
    }

    private Stream<Entry> descendants(Entry callback) {
        return members(callback).flatMap(each -> Stream.concat(Stream.of(each), descendants(each)));
    }

    @Override
    public synchronized String add(NewJob job) {
        String id = "D-00000000-%024d-0001".formatted(++count);
        entries.put(id, new Entry(id, job));
        return id;
    }

    @Override
    public synchronized List<String> addAll(List<NewJob> jobs) {
        return jobs.stream().map(this::add).toList();
    }

    @Override
    public synchronized Outcome look(String queue, String id) {
        Entry entry = entries.get(id);
        if (entry == null) {
            return new Outcome(new JobStatus(id, queue, State.UNKNOWN, 0, null, null, null, null, false), null);
        }
        var batch = entry.job.members().isEmpty()
                ? null
                : new JobStatus.Batch(counts(members(entry)), counts(descendants(entry)));
        int attempt = entry.state == State.RUNNING || entry.state == State.FAILED ? 1 : 0;
        return new Outcome(
                new JobStatus(id, entry.job.queue(), entry.state, attempt, entry.error, null, null, batch, false),
                entry.result);
    }

    private static JobStatus.Counts counts(Stream<Entry> jobs) {
        List<State> states = jobs.map(each -> each.state).toList();
        return new JobStatus.Counts(
                states.stream().filter(each -> !each.hasEnded()).count(),
                Collections.frequency(states, State.SUCCEEDED),
                Collections.frequency(states, State.FAILED),
                Collections.frequency(states, State.CANCELLED),
                0);
    }

    /** Returns at once, because nothing runs in the background. */
    @Override
    public Outcome await(String queue, String id, Duration timeout) {
        return look(queue, id);
    }

    @Override
    public synchronized boolean cancel(String queue, String id, boolean isBatch) {
        Entry entry = entries.get(id);
        if (entry == null) {
            return false;
        }
        Stream.concat(Stream.of(entry), isBatch ? descendants(entry) : Stream.empty())
                .filter(each -> each.state == State.WAITING)
                .forEach(each -> each.state = State.CANCELLED);
        return entry.state == State.CANCELLED;
    }

    @Override
    public synchronized List<Member> failedMembers(String id) {
        return Stream.ofNullable(entries.get(id))
                .flatMap(this::members)
                .filter(each -> each.state == State.FAILED)
                .map(each -> new Member(each.id, each.job.queue()))
                .toList();
    }
}
