package disque;

import java.time.Duration;
import java.util.ArrayList;
import java.util.List;
import java.util.function.Function;

/** Adds, reads and cancels jobs in the cluster. */
record ServerStore(Cluster cluster, Duration timeout) implements JobStore {
    private static final long RESEND_WINDOW_MILLIS = 60_000;
    /** A resend must arrive so long before its key's window ends. */
    private static final long RESEND_MARGIN_MILLIS = 5000;

    private static final int WAIT_MILLIS = 2000;
    private static final int PAUSE_MILLIS = 100;
    private static final int PAGE = 1000;

    @Override
    public String add(NewJob job) {
        Deadline deadline = Deadline.after(timeout);
        while (true) {
            JobOptions options = withResendKey(job.options());
            Call call = adding(options, deadline, sending -> {
                List<Object> words = AddWords.addJob(job, options, replicationMillis(deadline));
                if (sending.losses > 0) {
                    words.add("WITHSTATE");
                }
                return words;
            });
            try {
                Object reply = send(call);
                return Fields.decode(reply instanceof List<?> withState ? withState.getFirst() : reply);
            } catch (RefusedException refusal) {
                String generatedKey = job.key() == null ? options.text("key") : null;
                if (!refusal.code().equals("NOREPL") || !withdrawAndMove(job, generatedKey, refusal, deadline)) {
                    throw refusal;
                }
            }
        }
    }

    @Override
    public List<String> addAll(List<NewJob> jobs) {
        NewJob first = jobs.getFirst();
        Deadline deadline = Deadline.after(timeout);
        Call call = adding(first.options(), deadline, _ -> {
            var words = new ArrayList<Object>(List.of("ADDJOBS", first.queue(), replicationMillis(deadline)));
            words.addAll(AddWords.of(first.options().without("key")));
            words.add(first.key() == null ? "BODIES" : "KEYED");
            jobs.forEach(job -> words.addAll(job.key() == null ? List.of(job.body()) : List.of(job.key(), job.body())));
            return words;
        });
        return ((List<?>) send(call)).stream().map(Fields::decode).toList();
    }

    /** Leaves a fifth of the time, so that the server's own NOREPL still arrives. */
    static int replicationMillis(Deadline deadline) {
        return Math.max(1, deadline.millisLeft() / 5 * 4);
    }

    private static JobOptions withResendKey(JobOptions options) {
        long window =
                options.has("keep") ? Math.min(options.number("keep"), RESEND_WINDOW_MILLIS) : RESEND_WINDOW_MILLIS;
        return options.has("key") || options.isAtMostOnce() || window <= RESEND_MARGIN_MILLIS
                ? options
                : options.with("key", AddWords.RESEND_PREFIX + AddWords.token()).with("window", window);
    }

    /** Returns a call that is resent only while the job's key prevents a second job. */
    private static Call adding(JobOptions options, Deadline deadline, Function<Call, List<?>> words) {
        var call = new Call(deadline, words);
        long safeMillis = options.number("window") - RESEND_MARGIN_MILLIS;
        if (options.isAtMostOnce()) {
            return call;
        }
        if (options.has("replace") || options.has("rerun")) {
            return call.resendUntil(deadline);
        }
        return safeMillis > 0 ? call.resendUntil(Deadline.afterMillis(safeMillis)) : call;
    }

    private Object send(Call call) {
        try {
            return cluster.call(call);
        } catch (RefusedException refusal) {
            throw call.losses > 0 ? new ReplyLostException(refusal) : refusal;
        }
    }

    /** Makes NOREPL mean that the job was not added. Returns whether another node may have more peers. */
    private boolean withdrawAndMove(NewJob job, String generatedKey, RefusedException refusal, Deadline deadline) {
        boolean mayExist = refusal.getMessage().contains("Timeout");
        if (generatedKey != null) {
            try {
                cluster.call(Call.of(deadline, "CANCEL", "KEY", job.queue(), generatedKey)
                        .background());
            } catch (DisqueException _) {
                // Without the cancellation, the refused job may stay.
                if (mayExist) {
                    throw new ReplyLostException(refusal);
                }
            }
        }
        try {
            return cluster.checkPeers(deadline) && (generatedKey != null || !mayExist);
        } catch (DisqueException _) {
            return false;
        }
    }

    @Override
    public Outcome look(String queue, String id) {
        return outcome(queue, id, Deadline.after(timeout), false);
    }

    @Override
    public Outcome await(String queue, String id, Duration time) {
        Deadline end = Deadline.after(time);
        while (true) {
            // Even a wait of no time gets one answer.
            Deadline deadline = Deadline.afterMillis(Math.max(end.millisLeft(), WAIT_MILLIS / 2));
            try {
                Outcome outcome = outcome(queue, id, deadline, true);
                JobStatus status = outcome.status();
                boolean isUnknown = status.state() == JobStatus.State.UNKNOWN;
                if (status.state().hasEnded() || isUnknown && !status.isPartial() || end.hasPassed()) {
                    return outcome;
                }
                int millis = end.millisLeft(cluster.blockMillis(WAIT_MILLIS));
                var wait = Call.of(
                        Deadline.afterMillis(end.millisLeft() + (long) PAUSE_MILLIS * 5),
                        "WAITJOB",
                        "TIMEOUT",
                        millis,
                        status.id());
                List<?> row = (List<?>) ((List<?>) cluster.call(wait.unlimited(millis))).getFirst();
                if (Fields.decode(row.get(1)).equals("unknown")) {
                    Threads.pause(end.millisLeft(PAUSE_MILLIS));
                }
            } catch (UnreachableException | ReplyLostException failure) {
                if (end.hasPassed()) {
                    return new Outcome(JobStatus.unknown(id, queue, true), null);
                }
                Threads.pause(end.millisLeft(PAUSE_MILLIS));
            }
        }
    }

    private Outcome outcome(String queue, String id, Deadline deadline, boolean isBackground) {
        Call call = Call.of(deadline, "SHOW", id, "GLOBAL", "FOLLOW", "BRIEF");
        try {
            Object shown = cluster.call(isBackground ? call.background() : call);
            if (shown == null) {
                // The reply is null also for a user who may not read the queue, whom this form refuses instead.
                cluster.call(Call.of(deadline, "SHOW", "KEY", queue, id).background());
                return new Outcome(JobStatus.unknown(id, queue, false), null);
            }
            Fields fields = Fields.of(shown);
            return new Outcome(JobStatus.of(fields), fields.text("result"));
        } catch (RefusedException refusal) {
            if (refusal.isAboutASilentNode()) {
                return new Outcome(JobStatus.unknown(id, queue, true), null);
            }
            throw refusal;
        }
    }

    @Override
    public boolean cancel(String queue, String id, boolean isBatch) {
        Deadline deadline = Deadline.after(timeout);
        Fields before = showIfPermitted(id, deadline);
        String latest = before.has("id") ? before.text("id") : id;
        if (before.has("id")) {
            JobHandle.requireTask(JobStatus.of(before), queue);
        }
        boolean hasEnded = before.has("id") && JobStatus.of(before).state().hasEnded();
        Call call = isBatch ? Call.of(deadline, "CANCEL", "BATCH", latest) : Call.of(deadline, "CANCEL", latest);
        long count = hasEnded && !isBatch ? 0 : (Long) cluster.call(call);
        if (hasEnded) {
            return isCancelled(before);
        }
        if (count > 0 || !before.has("id")) {
            return count > 0;
        }
        // A node without a replica passes the command on, and counts nothing.
        while (true) {
            Fields now = showIfPermitted(latest, deadline);
            if (!now.has("id") || JobStatus.of(now).state().hasEnded()) {
                return !now.has("id") || isCancelled(now);
            }
            if (deadline.millisLeft() < 2 * PAUSE_MILLIS) {
                return false;
            }
            Threads.pause(PAUSE_MILLIS / 10);
        }
    }

    private static boolean isCancelled(Fields shown) {
        return shown.text("status").equals("cancelled") && !shown.has("replaced-by");
    }

    /** Returns no fields if the job is unknown, or if the user may only produce. */
    private Fields showIfPermitted(String id, Deadline deadline) {
        try {
            return Fields.of(cluster.call(Call.of(deadline, "SHOW", id, "GLOBAL", "FOLLOW", "BRIEF")));
        } catch (RefusedException refusal) {
            if (refusal.isAboutASilentNode() || refusal.code().equals("NOPERM")) {
                return Fields.of(null);
            }
            throw refusal;
        }
    }

    @Override
    public List<Member> failedMembers(String id) {
        var members = new ArrayList<Member>();
        String cursor = "0";
        do {
            var call = Call.of(Deadline.after(timeout), "MEMBERS", id, cursor, "COUNT", PAGE, "STATE", "failed");
            if (!(cluster.call(call) instanceof List<?> page)) {
                break;
            }
            cursor = Fields.decode(page.get(0));
            for (Object each : (List<?>) page.get(1)) {
                List<?> member = (List<?>) each;
                members.add(new Member(Fields.decode(member.get(2)), Fields.decode(member.get(3))));
            }
        } while (!cursor.equals("0"));
        return members;
    }
}
