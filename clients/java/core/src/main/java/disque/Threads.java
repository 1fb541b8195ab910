package disque;

import java.util.concurrent.ExecutorService;
import java.util.concurrent.Executors;

/**
 * Starts the platform threads of the package. Leases, time limits and connections depend on them, so they must not wait
 * for the carriers of virtual threads, which jobs that compute can occupy.
 */
final class Threads {
    static final ExecutorService HELPERS = Executors.newCachedThreadPool(
            Thread.ofPlatform().daemon().name("disque-helper-", 1).factory());

    private Threads() {}

    /** Starts a thread that keeps the JVM running. */
    static Thread start(String name, Runnable code) {
        return Thread.ofPlatform().daemon(false).name("disque-" + name).start(code);
    }

    static void pause(long millis) {
        waitFor(() -> {
            Thread.sleep(millis);
            return null;
        });
    }

    /** Turns an interrupt of the wait into an unchecked exception, and leaves the thread interrupted. */
    static <T> T waitFor(Wait<T> wait) {
        try {
            return wait.run();
        } catch (InterruptedException interrupt) {
            Thread.currentThread().interrupt();
            throw new DisqueException("the thread was interrupted while it waited for disque", interrupt);
        }
    }

    interface Wait<T> {
        T run() throws InterruptedException;
    }
}
