package disque;

import disque.Url.Address;
import java.io.IOException;
import java.net.SocketTimeoutException;
import java.time.Duration;
import java.util.Comparator;
import java.util.List;
import java.util.Map;
import java.util.Set;
import java.util.concurrent.CompletableFuture;
import java.util.concurrent.ConcurrentHashMap;
import java.util.concurrent.ExecutionException;
import java.util.concurrent.Future;
import java.util.concurrent.TimeUnit;
import java.util.concurrent.TimeoutException;
import java.util.concurrent.atomic.AtomicReference;
import java.util.function.Function;
import java.util.function.Supplier;
import java.util.stream.Stream;
import javax.net.ssl.SSLContext;

/** Knows the addresses of the nodes, opens connections, and decides which node the client uses. */
final class Nodes {
    /** How long a node gets for each step of connecting, while another node remains to be tried. */
    private static final int STEP_MILLIS = 1500;

    private static final Duration AVOIDANCE = Duration.ofSeconds(30);

    private final Url url;
    private final SSLContext tls;
    private final Map<Address, Deadline> avoided = new ConcurrentHashMap<>();
    private final Map<Address, CompletableFuture<Boolean>> probes = new ConcurrentHashMap<>();
    private final AtomicReference<Address> current = new AtomicReference<>();
    private volatile List<Address> discovered = List.of();

    /** What a reply to HELLO says: the members, healthiest first, and how many of them the node reaches. */
    record View(List<Address> members, long reachable) {
        static View of(Object hello) {
            record Member(Address address, int priority) {}
            List<Member> members = ((List<?>) hello)
                    .stream()
                            .skip(2)
                            .map(each -> ((List<?>) each)
                                    .stream().map(Fields::decode).toList())
                            .map(each -> new Member(
                                    new Address(each.get(1), Integer.parseInt(each.get(2))),
                                    Integer.parseInt(each.get(3))))
                            .sorted(Comparator.comparingInt(Member::priority))
                            .toList();
            return new View(
                    members.stream().map(Member::address).toList(),
                    members.stream().filter(each -> each.priority == 1).count());
        }
    }

    private record Opened(Link link, View view) {}

    Nodes(Url url, SSLContext tls) {
        this.url = url;
        this.tls = tls;
    }

    boolean isCurrent(Address address) {
        return address.equals(current.get());
    }

    void avoid(Address address) {
        avoided.put(address, Deadline.after(AVOIDANCE));
        current.updateAndGet(now -> address.equals(now) ? null : now);
    }

    /** Returns the addresses in the order in which to try them. */
    List<Address> candidates(Set<Address> except) {
        avoided.values().removeIf(Deadline::hasPassed);
        return Stream.of(Stream.ofNullable(current.get()), url.nodes().stream(), discovered.stream())
                .flatMap(Function.identity())
                .filter(each -> !each.host().isEmpty() && each.port() > 0 && !except.contains(each))
                .distinct()
                .sorted(Comparator.comparingLong(each ->
                        avoided.getOrDefault(each, new Deadline(Long.MIN_VALUE)).nanos()))
                .toList();
    }

    /** Connects to a node, which becomes the current one unless there is one. */
    Link connect(Address address, boolean isLast, Deadline deadline) throws IOException {
        Opened opened = open(address, isLast ? deadline.millisLeft() : deadline.millisLeft(STEP_MILLIS), deadline);
        discovered = opened.view.members;
        avoided.remove(address);
        current.compareAndSet(null, address);
        return opened.link;
    }

    /** Asks a node whose reply is late whether it still answers. Calls that ask together share one connection. */
    CompletableFuture<Boolean> probe(Address address) {
        probes.values().removeIf(CompletableFuture::isDone);
        Supplier<Boolean> answers = () -> {
            try {
                return ask(address, Deadline.afterMillis(2 * STEP_MILLIS)) != null;
            } catch (RefusedException _) {
                return true;
            }
        };
        return probes.computeIfAbsent(address, _ -> CompletableFuture.supplyAsync(answers, Threads.HELPERS));
    }

    /** Leaves a node that reaches no majority for one that reaches more members. Returns whether there was one. */
    boolean leaveIfCutOff(View view, Deadline deadline) {
        discovered = view.members;
        Address own = current.get();
        if (own == null || 2 * view.reachable > view.members.size()) {
            return false;
        }
        for (Address other : candidates(Set.of(own))) {
            try {
                if (!deadline.hasPassed()
                        && ask(other, deadline) instanceof View its
                        && its.reachable > view.reachable) {
                    avoid(own);
                    avoided.remove(other);
                    current.set(other);
                    return true;
                }
            } catch (RefusedException _) {
                avoid(other);
            }
        }
        return false;
    }

    /** Returns null if the node does not answer. */
    private View ask(Address address, Deadline deadline) {
        try {
            Opened opened = open(address, deadline.millisLeft(STEP_MILLIS), deadline);
            opened.link.reset();
            return opened.view;
        } catch (IOException _) {
            return null;
        }
    }

    /** Connects in another thread, because nothing else bounds the time of DNS. */
    private Opened open(Address address, int stepMillis, Deadline deadline) throws IOException {
        var link = new Link(address);
        Future<Object> hello = Threads.HELPERS.submit(() -> link.open(url, tls, stepMillis));
        Object outcome = null;
        try {
            outcome = Threads.waitFor(() -> {
                try {
                    return View.of(hello.get(deadline.millisLeft(), TimeUnit.MILLISECONDS));
                } catch (ExecutionException failure) {
                    return failure.getCause();
                } catch (TimeoutException _) {
                    return new SocketTimeoutException("connecting has timed out");
                }
            });
        } finally {
            if (!(outcome instanceof View)) {
                link.reset();
            }
        }
        return switch (outcome) {
            case View view -> new Opened(link, view);
            case RefusedException refusal -> throw new RefusedException(refusal.getMessage());
            case IOException failure -> throw failure;
            default -> throw new IOException((Throwable) outcome);
        };
    }
}
