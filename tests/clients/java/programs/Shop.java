import com.sun.net.httpserver.HttpExchange;
import com.sun.net.httpserver.HttpServer;
import com.zaxxer.hikari.HikariDataSource;
import disque.Jobs;
import disque.Outbox;
import disque.OutboxSender;
import disque.TaskType;
import disque.Worker;
import java.io.IOException;
import java.net.InetSocketAddress;
import java.nio.file.Path;
import java.sql.Connection;
import java.sql.PreparedStatement;
import java.sql.SQLException;
import java.sql.Statement;
import java.time.Duration;
import java.util.ArrayList;
import java.util.List;
import java.util.concurrent.Executors;
import java.util.concurrent.atomic.AtomicBoolean;
import java.util.concurrent.locks.LockSupport;
import java.util.stream.IntStream;
import tools.jackson.databind.JsonNode;

/**
 * The shop of ../../outbox, with the routes and the tasks of express_app.mjs. Its arguments are {@code serve PORT} for
 * the web server, {@code work --processes N …} for one worker, and {@code --processes N …} for so many workers, each
 * of which is replaced when it dies.
 */
final class Shop {
    private static final Path FOLDER = Path.of(System.getenv("SHOP"));
    /** The exit status of a process that SIGKILL has ended. */
    private static final int KILLED = 137;

    record Order(String name) {}

    private final HikariDataSource database = new HikariDataSource();
    private final Jobs jobs = Jobs.connect(System.getenv("NODES"));
    private final Outbox outbox = System.getenv("SCHEMA") == null ? new Outbox() : new Outbox(System.getenv("SCHEMA"));
    private final OutboxSender sender = new OutboxSender(jobs, outbox, database, Duration.ofMillis(50));

    /** Uses a single connection, so a sender that kept it while sending would block all transactions. */
    private Shop() {
        database.setJdbcUrl(System.getenv("DATABASE_URL"));
        database.setMaximumPoolSize(1);
        if (System.getenv("POOLER") != null) {
            database.addDataSourceProperty("prepareThreshold", "0");
        }
    }

    static void main(String[] arguments) throws Exception {
        List<String> words = List.of(arguments);
        switch (arguments[0]) {
            case "serve" -> new Shop().serve(Integer.parseInt(arguments[1]));
            case "work" -> new Shop().work(words);
            default -> supervise(words);
        }
    }

    private void work(List<String> words) throws IOException {
        var worker = new Worker(jobs);
        if (words.contains("--grace")) {
            worker.grace(Duration.ofSeconds(Long.parseLong(words.get(words.indexOf("--grace") + 1))));
        }
        worker.handle(task("idle"), (_, _) -> null);
        if (!words.contains("--only")) {
            worker.handle(task("ship"), (order, _) -> {
                Programs.append(FOLDER.resolve("shipped"), order.name);
                return null;
            });
        }
        Programs.atShutdown(() -> {
            worker.close();
            sender.close();
        });
        if (System.getenv("WITHOUT_OUTBOX") == null) {
            sender.start();
        }
        Programs.append(
                FOLDER.resolve("started"),
                String.valueOf(ProcessHandle.current().pid()));
        worker.start();
    }

    /** Fails if a worker does not stop cleanly. */
    private static void supervise(List<String> words) {
        ProcessHandle.Info own = ProcessHandle.current().info();
        var command = new ArrayList<>(List.of(own.command().orElseThrow()));
        command.addAll(List.of(own.arguments().orElseThrow()));
        command.add(command.size() - words.size(), "work");
        var isStopping = new AtomicBoolean();
        List<Thread> keepers = IntStream.range(0, Integer.parseInt(words.get(1)))
                .mapToObj(_ -> Thread.ofPlatform().start(() -> keepRunning(command, isStopping)))
                .toList();
        Programs.atShutdown(() -> {
            isStopping.set(true);
            ProcessHandle.current().children().forEach(ProcessHandle::destroy);
            while (keepers.stream().anyMatch(Thread::isAlive)) {
                LockSupport.parkNanos(10_000_000);
            }
        });
    }

    private static void keepRunning(List<String> command, AtomicBoolean isStopping) {
        try {
            while (!isStopping.get()) {
                int status = new ProcessBuilder(command).inheritIO().start().waitFor();
                if (status != 0 && status != KILLED) {
                    Runtime.getRuntime().halt(status);
                }
            }
        } catch (IOException | InterruptedException failure) {
            throw new AssertionError(failure);
        }
    }

    private void serve(int port) throws IOException {
        HttpServer server = HttpServer.create(new InetSocketAddress("127.0.0.1", port), 0, "/", this::answer);
        server.setExecutor(Executors.newVirtualThreadPerTaskExecutor());
        server.start();
    }

    private void answer(HttpExchange exchange) throws IOException {
        int status = 200;
        try {
            JsonNode body = Programs.JSON.readTree(exchange.getRequestBody().readAllBytes());
            switch (exchange.getRequestURI().getPath()) {
                case "/orders" -> order(body);
                case "/flush" -> sender.flush();
                default -> migrate();
            }
        } catch (Exception failure) {
            failure.printStackTrace();
            status = 500;
        }
        exchange.sendResponseHeaders(status, -1);
        exchange.close();
    }

    private void migrate() throws SQLException {
        if (System.getenv("MIGRATED") == null) {
            try (Connection connection = database.getConnection();
                    Statement statement = connection.createStatement()) {
                statement.execute(
                        outbox.createTableSql() + "CREATE TABLE IF NOT EXISTS orders (name text PRIMARY KEY)");
            }
        }
    }

    private void order(JsonNode body) throws SQLException, InterruptedException {
        try (Connection transaction = database.getConnection();
                PreparedStatement insert = transaction.prepareStatement("INSERT INTO orders VALUES (?)")) {
            transaction.setAutoCommit(false);
            for (JsonNode call : body.get("calls")) {
                var order = new Order(call.get("name").asString());
                insert.setString(1, order.name);
                insert.execute();
                outbox.within(transaction, jobs)
                        .enqueue(task(call.get("queue").asString()), order, Programs.options(call.get("options")));
            }
            Thread.sleep(Programs.seconds(body.get("hold")));
            if (body.get("end").asString().equals("commit")) {
                transaction.commit();
            }
        }
    }

    private static TaskType<Order, Void> task(String name) {
        return TaskType.named(name, Order.class, Void.class);
    }
}
