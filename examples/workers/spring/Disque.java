package example;

import io.lettuce.core.api.StatefulConnection;
import io.lettuce.core.codec.StringCodec;
import io.lettuce.core.output.ObjectOutput;
import jakarta.annotation.PreDestroy;
import java.nio.charset.StandardCharsets;
import java.time.Duration;
import java.util.Arrays;
import java.util.Set;
import org.apache.commons.pool2.impl.GenericObjectPoolConfig;
import org.springframework.beans.factory.annotation.Value;
import org.springframework.dao.QueryTimeoutException;
import org.springframework.data.redis.connection.RedisSentinelConfiguration;
import org.springframework.data.redis.connection.lettuce.LettuceConnection;
import org.springframework.data.redis.connection.lettuce.LettuceConnectionFactory;
import org.springframework.data.redis.connection.lettuce.LettucePoolingClientConfiguration;
import org.springframework.stereotype.Component;

/** Sends commands from any thread, through the Sentinel mode of Spring Data Redis. */
@Component
public class Disque {
    // As a bean, this would replace the factory of the application's own Redis, and stop before any @PreDestroy runs.
    private final LettuceConnectionFactory factory;

    public Disque(@Value("${disque.nodes}") Set<String> nodes, @Value("${disque.user:#{null}}") String user,
            @Value("${disque.password:}") String password, @Value("${disque.timeout:4s}") Duration timeout) {
        var sentinels = new RedisSentinelConfiguration("disque", nodes);
        sentinels.setUsername(user);
        sentinels.setPassword(password);
        sentinels.setSentinelUsername(user);
        sentinels.setSentinelPassword(password);
        // A blocked GETJOB needs a connection of its own, so none is shared and the pool has no limit.
        var pool = new GenericObjectPoolConfig<StatefulConnection<?, ?>>();
        pool.setMaxTotal(-1);
        var client = LettucePoolingClientConfiguration.builder().poolConfig(pool).commandTimeout(timeout).build();
        factory = new LettuceConnectionFactory(sentinels, client);
        factory.setShareNativeConnection(false);
        factory.start();
    }

    /** Replies are strings, longs, lists or null. The plain `execute` cannot decode the nested reply of GETJOB. */
    public Object call(String command, Object... arguments) {
        var words = Arrays.stream(arguments).map(word -> word.toString().getBytes(StandardCharsets.UTF_8));
        try (var connection = (LettuceConnection) factory.getConnection()) {
            return connection.execute(command, new ObjectOutput<>(StringCodec.UTF8), words.toArray(byte[][]::new));
        } catch (QueryTimeoutException timeout) {
            // The pool would keep its connections to a frozen node.
            synchronized (factory) {
                factory.stop();
                factory.start();
            }
            throw timeout;
        }
    }

    /** Spring calls this after it has destroyed the beans that use this one. */
    @PreDestroy
    void close() {
        factory.destroy();
    }
}
