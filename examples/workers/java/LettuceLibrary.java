import io.lettuce.core.ClientOptions;
import io.lettuce.core.RedisClient;
import io.lettuce.core.RedisCommandExecutionException;
import io.lettuce.core.RedisException;
import io.lettuce.core.RedisURI;
import io.lettuce.core.SocketOptions;
import io.lettuce.core.SslOptions;
import io.lettuce.core.api.StatefulRedisConnection;
import io.lettuce.core.codec.StringCodec;
import io.lettuce.core.output.ObjectOutput;
import io.lettuce.core.protocol.CommandArgs;
import io.lettuce.core.protocol.ProtocolKeyword;
import java.io.File;
import java.nio.charset.StandardCharsets;
import java.time.Duration;
import java.util.Collections;
import java.util.List;

/** The Sentinel options of Lettuce 7. */
final class LettuceLibrary implements Connection.Library {
    private record Keyword(String word) implements ProtocolKeyword {
        @Override
        public byte[] getBytes() {
            return word.getBytes(StandardCharsets.UTF_8);
        }

        @Override
        public String toString() {
            return word;
        }
    }

    private final RedisClient client = RedisClient.create();
    private final RedisURI master;
    private StatefulRedisConnection<String, String> connection;

    LettuceLibrary(Connection.Settings settings) {
        // Without automatic reconnection, Lettuce resends nothing. Connection.call does that.
        var options = ClientOptions.builder().autoReconnect(false)
                .socketOptions(SocketOptions.builder().connectTimeout(Duration.ofSeconds(1)).build());
        if (settings.authority() != null) {
            options.sslOptions(SslOptions.builder().trustManager(new File(settings.authority())).build());
        }
        client.setOptions(options.build());
        var builder = configure(RedisURI.builder(), settings).withSentinelMasterId("disque");
        for (var node : settings.nodes()) {
            builder.withSentinel(configure(RedisURI.Builder.redis(node.getHost(), node.getPort()), settings).build());
        }
        master = builder.build();
    }

    private static RedisURI.Builder configure(RedisURI.Builder uri, Connection.Settings settings) {
        if (settings.password() != null) {
            uri.withAuthentication(settings.user() == null ? "default" : settings.user(), settings.password());
        }
        return uri.withSsl(settings.authority() != null).withTimeout(Duration.ofSeconds(4));
    }

    @Override
    public Object send(String command, List<String> arguments) throws Connection.Refused {
        try {
            if (connection == null) {
                connection = client.connect(master);
            }
            var words = new CommandArgs<>(StringCodec.UTF8).addValues(arguments);
            return connection.sync().dispatch(new Keyword(command), new ObjectOutput<>(StringCodec.UTF8), words);
        } catch (RedisCommandExecutionException reply) {
            throw new Connection.Refused(reply);
        } catch (RedisException error) {
            // After a timeout, Lettuce would stay with a frozen node. It also asks only the first sentinel that answers.
            if (connection != null) {
                connection.close();
                connection = null;
            }
            Collections.rotate(master.getSentinels(), -1);
            throw error;
        }
    }

    @Override
    public void close() {
        client.shutdown();
    }
}
