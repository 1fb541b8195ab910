package disque;

import java.time.Duration;
import java.util.List;

/** Where jobs go. The client has one for the cluster, and the artifact disque-test one that needs no server. */
public interface JobStore {
    /** A job's status, and the stored text of its result if it has succeeded. */
    record Outcome(JobStatus status, String result) {}

    /** A member of a callback: the ID and the queue of the latest job that stands for it. The queue may be null. */
    record Member(String id, String queue) {}

    /** Adds a job, and returns its ID. */
    String add(NewJob job);

    /** Adds jobs that differ only in their bodies and keys, and returns their IDs. */
    List<String> addAll(List<NewJob> jobs);

    /** Returns the outcome of a job of this queue, or its present status. */
    Outcome look(String queue, String id);

    /** Does the same, but waits up to this long for the job's end. */
    Outcome await(String queue, String id, Duration timeout);

    /** Cancels a job, and with `isBatch` its descendants. Returns whether the job is now cancelled. */
    boolean cancel(String queue, String id, boolean isBatch);

    /** Lists the members of a callback that have failed. */
    List<Member> failedMembers(String id);
}
