package disque;

import static java.nio.charset.StandardCharsets.UTF_8;

import disque.Url.Address;
import java.io.ByteArrayInputStream;
import java.io.IOException;
import java.io.OutputStream;
import java.net.InetSocketAddress;
import java.net.Socket;
import java.net.SocketTimeoutException;
import java.nio.file.Files;
import java.nio.file.Path;
import java.security.SecureRandom;
import java.util.List;
import java.util.concurrent.CompletableFuture;
import java.util.concurrent.TimeUnit;
import javax.net.ssl.SSLContext;
import javax.net.ssl.SSLSocket;
import jdk.net.ExtendedSocketOptions;
import redis.clients.jedis.CommandArguments;
import redis.clients.jedis.Protocol;
import redis.clients.jedis.exceptions.JedisConnectionException;
import redis.clients.jedis.exceptions.JedisDataException;
import redis.clients.jedis.util.RedisInputStream;
import redis.clients.jedis.util.RedisOutputStream;

/** A connection to one node, which one call uses at a time. Jedis encodes the commands and decodes the replies. */
final class Link {
    /** A write of up to so many bytes fits in the socket's buffer, so it cannot block. */
    private static final int SMALL_WRITE = 8192;

    private static final String NAME = "%s-%08x:%d"
            .formatted(
                    hostName(),
                    new SecureRandom().nextInt(),
                    ProcessHandle.current().pid());

    final Address address;
    private final Socket tcp = new Socket();
    private Socket socket = tcp;
    private RedisInputStream input;
    private RedisOutputStream output;
    private long lastUse = System.nanoTime();

    Link(Address address) {
        this.address = address;
    }

    /** Loads the classes of a connection. With little CPU, that would use up the timeout of the first call. */
    static void loadClasses() {
        new Link(null).reset();
        var command = new CommandArguments(Protocol.Command.PING);
        Protocol.sendCommand(new RedisOutputStream(OutputStream.nullOutputStream()), command);
        Protocol.read(new RedisInputStream(new ByteArrayInputStream(encode("+PONG\r\n"))), null);
    }

    /** Connects and logs in, with so many milliseconds for each step. Returns the reply to HELLO. */
    Object open(Url url, SSLContext tls, int millis) throws IOException {
        tcp.connect(new InetSocketAddress(address.host(), address.port()), millis);
        tcp.setTcpNoDelay(true);
        tcp.setKeepAlive(true);
        if (tcp.supportedOptions().contains(ExtendedSocketOptions.TCP_KEEPIDLE)) {
            // Firewalls silently drop connections that are idle for minutes.
            tcp.setOption(ExtendedSocketOptions.TCP_KEEPIDLE, 60);
        }
        tcp.setSoTimeout(millis);
        if (tls != null) {
            var secure = (SSLSocket) tls.getSocketFactory().createSocket(tcp, address.host(), address.port(), true);
            var parameters = secure.getSSLParameters();
            parameters.setEndpointIdentificationAlgorithm("HTTPS");
            secure.setSSLParameters(parameters);
            secure.startHandshake();
            socket = secure;
        }
        input = new RedisInputStream(socket.getInputStream());
        output = new RedisOutputStream(socket.getOutputStream());
        if (url.password() != null) {
            ask(List.of("AUTH", url.user(), url.password()), millis);
        }
        Object hello = ask(List.of("HELLO"), millis);
        try {
            ask(List.of("CLIENT", "SETNAME", NAME), millis);
        } catch (RefusedException _) {
            // The name only labels the connection, so a user may lack the permission.
        }
        return hello;
    }

    private Object ask(List<?> words, int millis) throws IOException {
        Deadline deadline = Deadline.afterMillis(millis);
        write(words, deadline);
        return read(deadline);
    }

    void write(List<?> words, Deadline deadline) throws IOException {
        byte[] name = encode(words.getFirst());
        var command = new CommandArguments(() -> name);
        long size = 0;
        for (Object word : words.subList(1, words.size())) {
            byte[] bytes = encode(word);
            command.add(bytes);
            size += bytes.length + 16;
        }
        // A socket has no timeout for writing, so a timer closes it.
        var written = new CompletableFuture<Void>();
        if (size > SMALL_WRITE) {
            written.orTimeout(deadline.millisLeft(), TimeUnit.MILLISECONDS).exceptionally(_ -> {
                reset();
                return null;
            });
        }
        try {
            Protocol.sendCommand(output, command);
            output.flush();
        } catch (JedisConnectionException failure) {
            throw unwrap(failure);
        } finally {
            written.complete(null);
        }
    }

    /** Returns whether a reply has begun within this time. */
    boolean awaitReply(int millis) throws IOException {
        socket.setSoTimeout(millis);
        try {
            input.peek((byte) 0);
            return true;
        } catch (JedisConnectionException failure) {
            if (failure.getCause() instanceof SocketTimeoutException) {
                return false;
            }
            throw unwrap(failure);
        }
    }

    Object read(Deadline deadline) throws IOException {
        socket.setSoTimeout(deadline.millisLeft());
        try {
            // RESP2 has no pushes, so it needs no consumer for them.
            return Protocol.read(input, null);
        } catch (JedisDataException refusal) {
            throw new RefusedException(refusal.getMessage());
        } catch (JedisConnectionException failure) {
            throw unwrap(failure);
        } finally {
            lastUse = System.nanoTime();
        }
    }

    /** Returns whether the node has closed this idle connection. That takes a millisecond, unless it was just used. */
    boolean isStale() {
        try {
            return System.nanoTime() - lastUse > 100_000_000 && awaitReply(1);
        } catch (IOException _) {
            return true;
        }
    }

    /** Closes the connection, so that the kernel does not deliver an unsent request later. */
    void reset() {
        try (tcp) {
            tcp.setSoLinger(true, 0);
        } catch (IOException _) {
            // It is closed already.
        }
    }

    private static byte[] encode(Object word) {
        return word instanceof byte[] bytes ? bytes : word.toString().getBytes(UTF_8);
    }

    private static IOException unwrap(JedisConnectionException failure) {
        // The first byte of a TLS alert is no reply that Jedis knows.
        if (String.valueOf(failure.getMessage()).equals("Unknown reply: \u0015")) {
            return new IOException("the port speaks TLS, so begin the URL with disques://", failure);
        }
        return failure.getCause() instanceof IOException cause ? cause : new IOException(failure.getMessage(), failure);
    }

    /** Avoids InetAddress.getLocalHost, which may wait for DNS. */
    private static String hostName() {
        String name;
        try {
            name = Files.readString(Path.of("/proc/sys/kernel/hostname"));
        } catch (IOException _) {
            name = System.getenv().getOrDefault("HOSTNAME", System.getenv().getOrDefault("COMPUTERNAME", "java"));
        }
        return name.replaceAll("[^!-~]", "");
    }
}
