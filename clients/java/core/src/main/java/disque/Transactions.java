package disque;

import java.util.List;

/** Lets a framework put the jobs that are enqueued in one of its transactions into the {@link Outbox}. */
@FunctionalInterface
public interface Transactions {
    /** Inserts the jobs and returns true, or returns false if the calling thread is in no transaction. */
    boolean enlist(List<NewJob> jobs);
}
