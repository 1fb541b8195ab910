import java.io.ByteArrayInputStream;
import java.io.ByteArrayOutputStream;
import java.io.FileInputStream;
import java.security.KeyStore;
import java.security.cert.CertificateFactory;
import java.util.LinkedHashSet;
import java.util.List;
import java.util.Set;
import redis.clients.jedis.CommandArguments;
import redis.clients.jedis.DefaultJedisClientConfig;
import redis.clients.jedis.HostAndPort;
import redis.clients.jedis.RedisSentinelClient;
import redis.clients.jedis.SslOptions;
import redis.clients.jedis.exceptions.JedisDataException;
import redis.clients.jedis.util.SafeEncoder;

/** The Sentinel options of Jedis 8. */
final class JedisLibrary implements Connection.Library {
    private final RedisSentinelClient.Builder builder = RedisSentinelClient.builder();
    private RedisSentinelClient client;

    JedisLibrary(Connection.Settings settings) throws Exception {
        var config = DefaultJedisClientConfig.builder().user(settings.user()).password(settings.password());
        if (settings.authority() != null) {
            config.sslOptions(trusting(settings.authority()));
        }
        Set<HostAndPort> sentinels = new LinkedHashSet<>();
        settings.nodes().forEach(node -> sentinels.add(new HostAndPort(node.getHost(), node.getPort())));
        builder.masterName("disque").sentinels(sentinels)
                .sentinelClientConfig(config.timeoutMillis(1000).build())
                .clientConfig(config.socketTimeoutMillis(4000).build());
    }

    @Override
    public Object send(String command, List<String> arguments) throws Connection.Refused {
        // Building the client fails while no node answers.
        if (client == null) {
            client = builder.build();
        }
        var words = new CommandArguments(() -> SafeEncoder.encode(command)).addObjects(arguments);
        try {
            return SafeEncoder.encodeObject(client.executeCommand(words));
        } catch (JedisDataException reply) {
            throw new Connection.Refused(reply);
        }
    }

    /** Jedis reads no PEM files, so this converts one to a trust store. */
    private static SslOptions trusting(String authority) throws Exception {
        var store = KeyStore.getInstance("JKS");
        store.load(null);
        try (var file = new FileInputStream(authority)) {
            for (var certificate : CertificateFactory.getInstance("X.509").generateCertificates(file)) {
                store.setCertificateEntry("authority " + store.size(), certificate);
            }
        }
        var bytes = new ByteArrayOutputStream();
        store.store(bytes, new char[0]);
        return SslOptions.builder().trustStoreType("JKS")
                .truststore(() -> new ByteArrayInputStream(bytes.toByteArray()), null).build();
    }

    @Override
    public void close() {
        if (client != null) {
            client.close();
        }
    }
}
