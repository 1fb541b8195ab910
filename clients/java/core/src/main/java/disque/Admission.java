package disque;

import java.time.Duration;
import java.util.Objects;
import tools.jackson.core.JacksonException;
import tools.jackson.databind.exc.UnrecognizedPropertyException;

/** Decides whether a delivered job can run, by its data, the deploy window and the rules of batches. */
final class Admission {
    /** How long a job waits each time. The window counts these waits, so it begins when a worker first sees the job. */
    private static final Duration WAIT = Duration.ofSeconds(5);

    private static final Duration MEMBER_WAIT = Duration.ofSeconds(1);
    private static final long DAY_SECONDS = 86_400;
    /** A worker follows a member through at most so many successors at one delivery. */
    private static final int MOST_SUCCESSORS = 10_000;

    private final Worker worker;
    private final Delivery delivery;
    private Body body;

    Admission(Worker worker, Delivery delivery) {
        this.worker = worker;
        this.delivery = delivery;
    }

    Body body() {
        return body;
    }

    <T> T data(Class<T> type) {
        if (delivery.format() > AddWords.TASK_FORMAT) {
            throw leaveForNewerWorker("its format is " + delivery.format(), null);
        }
        try {
            body = Body.parse(delivery.body());
            return body.isBarrier() ? null : read(type);
        } catch (JacksonException unfit) {
            String why = "its data does not fit " + type.getName();
            Fields shown = isMarked() ? null : show(delivery.id());
            boolean mayBeNewer = shown == null
                    || shown.has("key")
                    || shown.number("ttl") > DAY_SECONDS
                    || shown.has("max-deliveries");
            throw mayBeNewer ? leaveForNewerWorker(why, unfit) : new GiveUpException(why, unfit);
        }
    }

    private <T> T read(Class<T> type) {
        String json = type.isRecord() && body.data().strip().equals("null") ? "{}" : body.data();
        try {
            return Json.read(json, type, true);
        } catch (UnrecognizedPropertyException unknown) {
            if (isMarked()
                    || show(delivery.id()) instanceof Fields shown
                            && shown.has("key")
                            && shown.text("key").startsWith(AddWords.RESEND_PREFIX)) {
                throw leaveForNewerWorker(type.getName() + " lacks its field " + unknown.getPropertyName(), null);
            }
            return Json.read(json, type, false);
        }
    }

    private boolean isMarked() {
        return delivery.format() > 0 || body != null && body.hasOldMarker();
    }

    private RuntimeException leaveForNewerWorker(String why, Throwable cause) {
        // The waiting job of a schedule would hold up the ticks that this worker understands.
        if (delivery.attributes().containsKey("schedule")
                || WAIT.multipliedBy(delivery.returns()).compareTo(worker.deployWindow) >= 0) {
            return new GiveUpException("no worker has understood the job: " + why, cause);
        }
        return new WaitException("the job waits for a newer worker: " + why, WAIT, cause);
    }

    /** Gives up the callback of a failed batch. For one of an earlier release, it also waits for the members. */
    void checkBatch() {
        if (delivery.batchFailure() != null) {
            throw new GiveUpException(delivery.batchFailure());
        }
        if (delivery.format() > 0 && !body.checksMembers()) {
            return;
        }
        for (Body.Member member : body.members()) {
            Fields last = lastJobOf(member.id());
            if (last.has("status") && !JobStatus.of(last).state().hasEnded()) {
                throw new WaitException("the callback waits for the member " + member.id(), MEMBER_WAIT, null);
            }
            if (body.checksMembers() && !"succeeded".equals(last.text("status"))) {
                String end = Objects.requireNonNullElse(
                        last.text("ended"), Objects.requireNonNullElse(last.text("status"), "unknown"));
                throw new GiveUpException(
                        "the member " + member.id() + " of " + member.queue() + " has not succeeded: " + end);
            }
        }
    }

    private Fields lastJobOf(String id) {
        try {
            Fields shown = ask(id);
            for (int step = 0; shown.has("successor") && step < MOST_SUCCESSORS; step++) {
                shown = ask(shown.text("successor"));
            }
            return shown;
        } catch (DisqueException failure) {
            if (failure instanceof RefusedException refusal && !refusal.isAboutASilentNode()) {
                throw failure;
            }
            throw new WaitException("the callback waits for a node that knows the member " + id, MEMBER_WAIT, failure);
        }
    }

    /** Returns null if the worker may not or cannot ask. */
    private Fields show(String id) {
        try {
            return ask(id);
        } catch (DisqueException _) {
            return null;
        }
    }

    private Fields ask(String id) {
        Call call = Call.of(Deadline.after(Jobs.DEFAULT_TIMEOUT), "SHOW", id, "GLOBAL", "FOLLOW", "BRIEF");
        return Fields.of(worker.jobs.cluster().call(call.background()));
    }

    /** The job returns to its queue for a while, and its code has not run. */
    static final class WaitException extends RuntimeException {
        final Duration delay;

        WaitException(String reason, Duration delay, Throwable cause) {
            super(reason, cause, false, false);
            this.delay = delay;
        }
    }
}
