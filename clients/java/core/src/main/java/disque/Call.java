package disque;

import disque.Url.Address;
import java.util.Arrays;
import java.util.HashSet;
import java.util.List;
import java.util.Set;
import java.util.function.Function;

/** One command on its way through a {@link Cluster}: its deadline, its rules for resending, and what has happened. */
final class Call {
    private static final int MOST_SENDINGS = 3;

    final long began = System.nanoTime();
    final Deadline deadline;
    /** Gives the words of the next sending. */
    final Function<Call, List<?>> words;
    /** The nodes that have refused this call for reasons of their own, such as a full disk. */
    final Set<Address> refusing = new HashSet<>();

    /** The command may be sent again until then, or never if this is null. */
    Deadline resendsUntil;
    /** How long the server may take by the command's own timeout. */
    int blockMillis;
    /** Whether the call takes one of the limited connections. */
    boolean isLimited = true;
    /** Whether the call fails at once during an outage. */
    boolean failsFast = true;
    /** How many sendings may have taken effect without a reply. */
    int losses;

    Call(Deadline deadline, Function<Call, List<?>> words) {
        this.deadline = deadline;
        this.words = words;
    }

    /** Returns the call of a command that is safe to repeat. */
    static Call of(Deadline deadline, Object... words) {
        return of(deadline, Arrays.asList(words));
    }

    static Call of(Deadline deadline, List<?> words) {
        return new Call(deadline, _ -> words).resendUntil(deadline);
    }

    Call resendUntil(Deadline end) {
        resendsUntil = end;
        return this;
    }

    /** Marks a worker's call, which tries the nodes even during an outage. */
    Call background() {
        failsFast = false;
        return this;
    }

    /** Marks a call that gets a connection at once, however many are in use, and that the server may hold so long. */
    Call unlimited(int millis) {
        blockMillis = millis;
        isLimited = false;
        return background();
    }

    boolean mayResendAfter(int lostSendings) {
        return resendsUntil != null && !resendsUntil.hasPassed() && lostSendings < MOST_SENDINGS;
    }
}
