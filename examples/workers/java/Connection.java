import java.net.URI;
import java.util.Arrays;
import java.util.List;
import java.util.regex.Pattern;

/** Sends commands through a library's Sentinel mode. Give each thread its own. README.md describes the settings. */
final class Connection implements AutoCloseable {
    /** The user, the password and the file of the certificate authority may be null. */
    record Settings(List<URI> nodes, String user, String password, String authority) {}

    interface Library extends AutoCloseable {
        /** Sends one command. Replies are strings, longs, lists or null. */
        Object send(String command, List<String> arguments) throws Exception;

        @Override
        void close();
    }

    /** The server has answered with an error. */
    static final class Refused extends Exception {
        Refused(Exception reply) {
            super(reply.getMessage(), reply);
        }
    }

    /** No node has confirmed the command, which may or may not have run. */
    static final class Unavailable extends Exception {
        Unavailable(Exception cause) {
            super(cause);
        }
    }

    // Another node may accept the command after these errors.
    private static final Pattern TEMPORARY =
            Pattern.compile("LEAVING|LOADING|IDONTKNOW|NOREPL|MISCONF|IOERR|STALE .*did not answer|ERR max number");

    /** Set this when the program is asked to stop. */
    volatile boolean isStopping;

    private final Library library;

    Connection() throws Exception {
        var environment = System.getenv();
        var addresses = environment.getOrDefault("DISQUE_NODES", "127.0.0.1:7711").split(",");
        var settings = new Settings(Arrays.stream(addresses).map(address -> URI.create("//" + address)).toList(),
                environment.get("DISQUE_USER"), environment.get("DISQUE_PASSWORD"), environment.get("DISQUE_CA"));
        // For Lettuce, use LettuceLibrary instead.
        library = new JedisLibrary(settings);
    }

    /** Sends a command that is safe to repeat, and repeats it through an outage of up to 30 seconds. */
    Object call(String command, Object... arguments) throws Refused, Unavailable, InterruptedException {
        for (long start = System.nanoTime(); ; Thread.sleep(200)) {
            try {
                return library.send(command, Arrays.stream(arguments).map(String::valueOf).toList());
            } catch (InterruptedException interruption) {
                throw interruption;
            } catch (Exception error) {
                if (error instanceof Refused refusal && !TEMPORARY.matcher(refusal.getMessage()).lookingAt()) {
                    throw refusal;
                }
                System.err.println("repeating: " + describe(error));
                // A stopping worker gives up a fetch soon, but waits for a failover to report its job.
                double whenStopping = command.equals("GETJOB") || command.equals("DECLARE") ? 2e9 : 10e9;
                if (System.nanoTime() - start > (isStopping ? whenStopping : 30e9)) {
                    throw new Unavailable(error);
                }
            }
        }
    }

    private static String describe(Throwable error) {
        return error.getCause() == null ? error.toString() : error + ", caused by " + describe(error.getCause());
    }

    @Override
    public void close() {
        library.close();
    }
}
