package disque.spring;

import static org.assertj.core.api.Assertions.assertThat;
import static org.assertj.core.api.Assertions.assertThatThrownBy;

import disque.Jobs;
import disque.Outbox;
import disque.Task;
import jakarta.persistence.Entity;
import jakarta.persistence.EntityManagerFactory;
import jakarta.persistence.Id;
import java.util.ArrayList;
import java.util.concurrent.BlockingQueue;
import java.util.concurrent.LinkedBlockingQueue;
import org.junit.jupiter.api.Timeout;
import org.junit.jupiter.api.condition.EnabledIfEnvironmentVariable;
import org.junit.jupiter.params.ParameterizedTest;
import org.junit.jupiter.params.provider.ValueSource;
import org.springframework.beans.factory.annotation.Autowired;
import org.springframework.boot.WebApplicationType;
import org.springframework.boot.autoconfigure.EnableAutoConfiguration;
import org.springframework.boot.builder.SpringApplicationBuilder;
import org.springframework.context.ConfigurableApplicationContext;
import org.springframework.jdbc.core.simple.JdbcClient;
import org.springframework.jdbc.datasource.DriverManagerDataSource;
import org.springframework.jdbc.support.JdbcTransactionManager;
import org.springframework.orm.jpa.SharedEntityManagerCreator;
import org.springframework.transaction.PlatformTransactionManager;
import org.springframework.transaction.TransactionDefinition;
import org.springframework.transaction.annotation.Transactional;
import org.springframework.transaction.event.TransactionalEventListener;
import org.springframework.transaction.support.TransactionSynchronization;
import org.springframework.transaction.support.TransactionSynchronizationManager;
import org.springframework.transaction.support.TransactionTemplate;

/** Checks that a job runs if, and only if, its transaction commits. Only a commit wakes the sender here. */
@EnabledIfEnvironmentVariable(named = "DISQUE_TEST_DATABASE", matches = ".+")
@Timeout(120)
class TransactionsTest {
    private static final String DATABASE = System.getenv("DISQUE_TEST_DATABASE");

    private ConfigurableApplicationContext context;
    private Jobs jobs;
    private JdbcClient database;

    @Task(name = "ship")
    record Ship(String name) {}

    @Entity(name = "parcel")
    static class Parcel {
        @Id
        private String name = "saved";
    }

    @EnableAutoConfiguration
    static class Application {
        private final BlockingQueue<String> shipped = new LinkedBlockingQueue<>();

        @Autowired
        private Jobs jobs;

        @TaskHandler
        void ship(Ship task) {
            shipped.add(task.name);
        }

        @TransactionalEventListener
        void afterCommit(Ship event) {
            jobs.enqueue(event);
        }

        @Transactional
        public void place(Runnable code) {
            code.run();
        }

        BlockingQueue<String> shipped() {
            return shipped;
        }
    }

    @ParameterizedTest
    @ValueSource(strings = {"jdbc", "jpa"})
    void aJobRunsIfAndOnlyIfItsTransactionCommits(String kind) throws Exception {
        String excluded = kind.equals("jpa")
                ? ""
                : "org.springframework.boot.hibernate.autoconfigure.HibernateJpaAutoConfiguration";
        var builder = new SpringApplicationBuilder(Application.class)
                .web(WebApplicationType.NONE)
                .properties(
                        "disque.url=" + System.getenv("DISQUE_TEST_URL"),
                        "disque.queue-prefix=" + kind,
                        "disque.outbox.poll=1h",
                        "spring.datasource.url=" + DATABASE,
                        "spring.datasource.hikari.auto-commit=" + kind.equals("jdbc"),
                        "spring.autoconfigure.exclude=" + excluded,
                        "spring.data.jpa.repositories.enabled=false",
                        "spring.jpa.hibernate.ddl-auto=create");
        try (var started = builder.run()) {
            context = started;
            jobs = context.getBean(Jobs.class);
            database = JdbcClient.create(new DriverManagerDataSource(DATABASE));
            assertThat(context.getBean(PlatformTransactionManager.class)
                            .getClass()
                            .getSimpleName())
                    .startsWithIgnoringCase(kind);
            checkRefusals();
            checkCommitsAndRollbacks(kind);
        }
    }

    private void checkRefusals() {
        Application application = context.getBean(Application.class);
        database.sql("DROP TABLE IF EXISTS disque_outbox").update();
        assertThatThrownBy(() -> application.place(() -> ship("no table")))
                .hasMessageContaining("CREATE TABLE IF NOT EXISTS disque_outbox");
        database.sql(context.getBean(Outbox.class).createTableSql()).update();
        var readOnly = new TransactionTemplate(context.getBean(PlatformTransactionManager.class));
        readOnly.setReadOnly(true);
        assertThatThrownBy(() -> readOnly.executeWithoutResult(_ -> ship("read-only")))
                .hasMessageContaining("jobs.immediately()");
        var foreign = new TransactionTemplate(new JdbcTransactionManager(new DriverManagerDataSource(DATABASE)));
        assertThatThrownBy(() -> foreign.executeWithoutResult(_ -> ship("foreign")))
                .hasMessageContaining("primary DataSource");
    }

    private void checkCommitsAndRollbacks(String kind) throws InterruptedException {
        Application application = context.getBean(Application.class);
        var separate = new TransactionTemplate(context.getBean(PlatformTransactionManager.class));
        separate.setPropagationBehavior(TransactionDefinition.PROPAGATION_REQUIRES_NEW);
        assertThatThrownBy(() -> application.place(() -> {
                    ship("rolled back");
                    jobs.immediately().enqueue(new Ship("immediate"));
                    separate.executeWithoutResult(_ -> ship("separate"));
                    throw new ArithmeticException();
                }))
                .isInstanceOf(ArithmeticException.class);
        application.place(() -> {
            ship("committed");
            assertThat(database.sql("SELECT id FROM disque_outbox WHERE job LIKE '%committed%'")
                            .query()
                            .listOfRows())
                    .isEmpty();
            context.publishEvent(new Ship("event"));
        });
        application.place(
                () -> TransactionSynchronizationManager.registerSynchronization(new TransactionSynchronization() {
                    @Override
                    public void afterCommit() {
                        ship("callback");
                    }
                }));
        if (kind.equals("jpa")) {
            var entities =
                    SharedEntityManagerCreator.createSharedEntityManager(context.getBean(EntityManagerFactory.class));
            application.place(() -> entities.persist(new Parcel()));
            assertThatThrownBy(() -> application.place(() -> {
                        entities.persist(new Parcel());
                        ship("its flush fails at the commit");
                    }))
                    .hasStackTraceContaining("duplicate key");
        }
        application.place(() -> ship("last"));
        var names = new ArrayList<String>();
        while (names.size() < 6) {
            names.add(application.shipped().take());
        }
        context.stop();
        application.shipped().drainTo(names);
        assertThat(names).containsExactlyInAnyOrder("immediate", "separate", "committed", "event", "callback", "last");
        assertThat(database.sql("SELECT id FROM disque_outbox").query().listOfRows())
                .isEmpty();
        assertThat(jobs.command("QLEN", kind + "ship")).isEqualTo(0L);
    }

    private void ship(String name) {
        jobs.enqueue(new Ship(name));
    }
}
