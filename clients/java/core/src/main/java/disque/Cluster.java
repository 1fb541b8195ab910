package disque;

import disque.Url.Address;
import java.io.IOException;
import java.net.SocketTimeoutException;
import java.time.Duration;
import java.util.LinkedHashMap;
import java.util.List;
import java.util.Map;
import java.util.Set;
import java.util.concurrent.CompletableFuture;
import java.util.concurrent.ConcurrentHashMap;
import java.util.concurrent.LinkedTransferQueue;
import java.util.concurrent.Semaphore;
import java.util.concurrent.TimeUnit;
import java.util.concurrent.atomic.AtomicReference;
import java.util.stream.Collectors;
import javax.net.ssl.SSLContext;

/** Sends commands to the current node over a pool of connections, and fails over within each call's deadline. */
final class Cluster implements AutoCloseable {
    private static final int MOST_CALLS = 32;
    /** A reply is late so long after the command's own timeout. */
    private static final int LATE_MILLIS = 1000;

    private static final int PAUSE_MILLIS = 100;
    /** A node that accepts no more connections is asked for another after so long. */
    private static final int SHARING_MILLIS = 10_000;
    /** An outage ends after so long without a call. */
    private static final Duration OUTAGE_IDLE = Duration.ofSeconds(10);

    private final Nodes nodes;
    private final Semaphore calls = new Semaphore(MOST_CALLS, true);
    private final LinkedTransferQueue<Link> idle = new LinkedTransferQueue<>();
    private final Set<Link> links = ConcurrentHashMap.newKeySet();
    private final AtomicReference<Outage> outage = new AtomicReference<>();
    private volatile long lastReply = System.nanoTime();
    /** Until then, calls share the open connections, because the node accepts no more. */
    private volatile Deadline sharesUntil = Deadline.after(Duration.ZERO);

    private volatile boolean isClosed;

    private record Outage(String reason, AtomicReference<Deadline> end) {}

    Cluster(Url url, SSLContext tls) {
        nodes = new Nodes(url, tls);
        Link.loadClasses();
    }

    Object call(Call call) {
        if (call.failsFast && outage.get() instanceof Outage known) {
            known.end.set(Deadline.after(OUTAGE_IDLE));
            throw new UnreachableException(known.reason);
        }
        if (call.isLimited
                && !Threads.waitFor(() -> calls.tryAcquire(call.deadline.millisLeft(), TimeUnit.MILLISECONDS))) {
            throw new UnreachableException("all " + MOST_CALLS + " connections were busy until the timeout");
        }
        try {
            return sendUntilAnswered(call);
        } catch (DisqueException failure) {
            if (failure instanceof UnreachableException && call.failsFast && lastReply - call.began < 0) {
                beginOutage(failure.getMessage());
            }
            throw call.losses > 0 && !(failure instanceof RefusedException) ? new ReplyLostException(failure) : failure;
        } finally {
            if (call.isLimited) {
                calls.release();
            }
        }
    }

    /** Asks the current node for the members, and leaves it if it is cut off. Returns whether the client has moved. */
    boolean checkPeers(Deadline deadline) {
        return nodes.leaveIfCutOff(hello(deadline), deadline);
    }

    Nodes.View hello(Deadline deadline) {
        return Nodes.View.of(call(Call.of(deadline, "HELLO").unlimited(0)));
    }

    private Object sendUntilAnswered(Call call) {
        while (true) {
            Link link = acquire(call);
            String loss;
            try {
                Object reply = exchange(link, call);
                release(link);
                return reply;
            } catch (RefusedException refusal) {
                if (!refusal.code().equals("IOERR")) {
                    release(link);
                    if (refusal.isAboutTheNode() && leaveForAnother(link.address, call)) {
                        continue;
                    }
                    throw refusal;
                }
                nodes.avoid(link.address);
                loss = refusal.getMessage();
            } catch (IOException failure) {
                loss = failure.toString();
            } catch (RuntimeException | Error failure) {
                call.losses++;
                discard(link);
                throw failure;
            }
            call.losses++;
            discard(link);
            if (Thread.currentThread().isInterrupted()) {
                throw new DisqueException("the thread was interrupted while it waited for disque", null);
            }
            // The idle connections have probably failed too, and each would cost a sending.
            discardIdle();
            if (call.deadline.hasPassed()) {
                throw new UnreachableException(link.address + ": " + loss);
            }
            if (!call.mayResendAfter(call.losses)) {
                throw new DisqueException(link.address + ": " + loss, null);
            }
        }
    }

    private boolean leaveForAnother(Address address, Call call) {
        call.refusing.add(address);
        if (nodes.candidates(call.refusing).isEmpty()) {
            return false;
        }
        nodes.avoid(address);
        return true;
    }

    private Object exchange(Link link, Call call) throws IOException {
        link.write(call.words.apply(call), call.deadline);
        Deadline fairChance = Deadline.afterMillis(PAUSE_MILLIS);
        int patience = call.blockMillis + LATE_MILLIS;
        CompletableFuture<Boolean> probe = null;
        while (!link.awaitReply(call.deadline.millisLeft(probe == null ? patience : PAUSE_MILLIS))) {
            if (call.deadline.hasPassed() || probe != null && !probe.getNow(true)) {
                if (fairChance.hasPassed()) {
                    nodes.avoid(link.address);
                }
                throw new SocketTimeoutException("the node has not answered in time");
            }
            if (probe == null) {
                probe = call.mayResendAfter(call.losses + 1) ? nodes.probe(link.address) : null;
            } else if (probe.isDone() && probe.join()) {
                probe = null;
                patience = LATE_MILLIS;
            }
        }
        try {
            return link.read(call.deadline);
        } finally {
            lastReply = System.nanoTime();
        }
    }

    private Link acquire(Call call) {
        var failures = new LinkedHashMap<Address, Exception>();
        while (!call.deadline.hasPassed()) {
            if (isClosed) {
                throw new DisqueException("the client of disque is closed", null);
            }
            Link link = sharesUntil.hasPassed()
                    ? idle.poll()
                    : Threads.waitFor(() -> idle.poll(
                            call.deadline.millisLeft(links.isEmpty() ? PAUSE_MILLIS : LATE_MILLIS),
                            TimeUnit.MILLISECONDS));
            if (link == null) {
                if (sharesUntil.hasPassed() && connect(call, failures) instanceof Link opened) {
                    return opened;
                }
            } else if (!nodes.isCurrent(link.address) || call.resendsUntil == null && link.isStale()) {
                discard(link);
            } else {
                return link;
            }
        }
        throw unreachable(failures);
    }

    /** Tries each node once. Returns null if another round can help: a node was full, or has not answered in time. */
    private Link connect(Call call, Map<Address, Exception> failures) {
        boolean mayHelp = false;
        List<Address> candidates = nodes.candidates(call.refusing);
        for (Address address : candidates) {
            try {
                Link link = nodes.connect(address, address.equals(candidates.getLast()), call.deadline);
                links.add(link);
                return link;
            } catch (IOException | RefusedException failure) {
                if (failures.containsKey(address) && call.deadline.hasPassed()) {
                    // Only the end of the call has cut this attempt short, so the earlier failure says more.
                    return null;
                }
                failures.put(address, failure);
                boolean isFull = failure instanceof RefusedException refusal && refusal.isAboutConnections();
                mayHelp |= isFull || failure instanceof SocketTimeoutException;
                if (isFull) {
                    lastReply = System.nanoTime();
                    sharesUntil = Deadline.afterMillis(links.isEmpty() ? PAUSE_MILLIS : SHARING_MILLIS);
                } else {
                    nodes.avoid(address);
                }
                if (call.deadline.hasPassed() || isFull && nodes.isCurrent(address) && !links.isEmpty()) {
                    return null;
                }
            }
        }
        if (mayHelp) {
            return null;
        }
        for (Exception failure : failures.values()) {
            if (failure instanceof RefusedException refusal && !refusal.isAboutTheNode()) {
                throw refusal;
            }
        }
        throw unreachable(failures);
    }

    private static UnreachableException unreachable(Map<Address, Exception> failures) {
        if (failures.isEmpty()) {
            return new UnreachableException("no connection to disque was free before the timeout");
        }
        String reasons = failures.entrySet().stream()
                .map(each -> each.getKey() + ": " + each.getValue().getMessage())
                .collect(Collectors.joining("; "));
        return new UnreachableException("no node of disque answers (" + reasons + ")");
    }

    private void release(Link link) {
        outage.set(null);
        if (links.size() > 2 * MOST_CALLS) {
            // Many threads have waited for results, each on a connection of its own.
            discard(link);
            return;
        }
        idle.add(link);
        if (isClosed) {
            discardIdle();
        }
    }

    private void discard(Link link) {
        links.remove(link);
        link.reset();
        sharesUntil = Deadline.after(Duration.ZERO);
    }

    private void discardIdle() {
        while (idle.poll() instanceof Link link) {
            discard(link);
        }
    }

    /** Makes calls fail at once, until a probe in the background gets an answer. */
    private void beginOutage(String reason) {
        var begun = new Outage(reason, new AtomicReference<>(Deadline.after(OUTAGE_IDLE)));
        if (!outage.compareAndSet(null, begun)) {
            return;
        }
        Threads.HELPERS.execute(() -> {
            while (outage.get() == begun && !isClosed && !begun.end.get().hasPassed()) {
                try {
                    hello(Deadline.after(Jobs.DEFAULT_TIMEOUT));
                } catch (RefusedException _) {
                    break;
                } catch (DisqueException _) {
                    Threads.pause(PAUSE_MILLIS);
                }
            }
            outage.compareAndSet(begun, null);
        });
    }

    /** Shortens the time for which a command blocks, while other calls need its connection. */
    int blockMillis(int wanted) {
        return sharesUntil.hasPassed() ? wanted : Math.min(wanted, PAUSE_MILLIS);
    }

    boolean isClosed() {
        return isClosed;
    }

    @Override
    public void close() {
        isClosed = true;
        links.forEach(this::discard);
    }
}
