package disque.spring;

import disque.DisqueException;
import disque.EnqueueHook;
import disque.JobHook;
import disque.JobStore;
import disque.Jobs;
import disque.Outbox;
import disque.OutboxSender;
import disque.Transactions;
import disque.Worker;
import io.micrometer.core.instrument.Gauge;
import io.micrometer.core.instrument.TimeGauge;
import io.micrometer.core.instrument.binder.MeterBinder;
import io.micrometer.observation.ObservationRegistry;
import java.util.Optional;
import java.util.concurrent.TimeUnit;
import javax.sql.DataSource;
import org.springframework.beans.factory.ObjectProvider;
import org.springframework.beans.factory.config.ConfigurableListableBeanFactory;
import org.springframework.boot.autoconfigure.AutoConfiguration;
import org.springframework.boot.autoconfigure.condition.ConditionalOnBooleanProperty;
import org.springframework.boot.autoconfigure.condition.ConditionalOnClass;
import org.springframework.boot.autoconfigure.condition.ConditionalOnMissingBean;
import org.springframework.boot.autoconfigure.condition.ConditionalOnSingleCandidate;
import org.springframework.boot.context.properties.EnableConfigurationProperties;
import org.springframework.boot.health.autoconfigure.contributor.ConditionalOnEnabledHealthIndicator;
import org.springframework.boot.health.contributor.Health;
import org.springframework.boot.health.contributor.HealthIndicator;
import org.springframework.boot.ssl.SslBundles;
import org.springframework.context.SmartLifecycle;
import org.springframework.context.annotation.Bean;
import org.springframework.context.annotation.Configuration;
import org.springframework.core.Ordered;
import org.springframework.core.annotation.Order;
import org.springframework.jdbc.datasource.DataSourceUtils;
import org.springframework.transaction.ConfigurableTransactionManager;
import org.springframework.util.StringUtils;
import org.springframework.util.function.SingletonSupplier;

/** Provides the beans {@link Jobs} and {@link Worker}, and with a database the outbox. */
@AutoConfiguration(afterName = "org.springframework.boot.jdbc.autoconfigure.DataSourceAutoConfiguration")
@EnableConfigurationProperties(DisqueProperties.class)
public final class DisqueAutoConfiguration {
    /** The sender outlasts the worker and the web server, so that it sends what their last transactions commit. */
    private static final int SENDER_PHASE = SmartLifecycle.DEFAULT_PHASE - 4096;

    /** A bean of the type {@link JobStore}, as in a test, takes the place of the cluster. */
    @Bean
    @ConditionalOnMissingBean
    Jobs disqueJobs(
            DisqueProperties properties,
            ObjectProvider<JobStore> store,
            ObjectProvider<EnqueueHook> hooks,
            ObjectProvider<Transactions> transactions,
            ObjectProvider<SslBundles> bundles) {
        Jobs.Builder builder = Jobs.builder().timeout(properties.timeout()).queuePrefix(properties.queuePrefix());
        hooks.orderedStream().forEach(builder::around);
        if (store.getIfAvailable() instanceof JobStore own) {
            return builder.into(own);
        }
        if (!StringUtils.hasText(properties.url())) {
            throw new IllegalStateException("set the property disque.url, as in disque.url=disque://localhost:7711");
        }
        if (properties.sslBundle() != null) {
            builder.tls(bundles.getObject().getBundle(properties.sslBundle()).createSslContext());
        }
        transactions.ifAvailable(builder::transactions);
        return builder.connect(properties.url());
    }

    @Bean
    @ConditionalOnMissingBean
    Worker disqueWorker(Jobs jobs, DisqueProperties properties, ObjectProvider<JobHook> hooks) {
        DisqueProperties.WorkerProperties own = properties.worker();
        Worker worker = new Worker(jobs).grace(own.grace()).deployWindow(own.deployWindow());
        Optional.ofNullable(own.concurrency()).ifPresent(worker::concurrency);
        Optional.ofNullable(own.timeLimit()).ifPresent(worker::timeLimit);
        hooks.orderedStream().forEach(worker::around);
        return worker;
    }

    @Bean
    TaskMethods disqueTaskMethods(ConfigurableListableBeanFactory beans, Worker worker) {
        return new TaskMethods(beans, worker);
    }

    @Bean
    Background disqueWorkerService(Jobs jobs, Worker worker, DisqueProperties properties) {
        Runnable start = () -> {
            if (properties.worker().enabled()
                    && jobs.hasCluster()
                    && !worker.tasks().isEmpty()) {
                worker.start();
            }
        };
        return new Background(SmartLifecycle.DEFAULT_PHASE, start, worker::close);
    }

    @Bean
    @Order(Ordered.HIGHEST_PRECEDENCE)
    Observations disqueObservations(ObjectProvider<ObservationRegistry> registry) {
        return new Observations(SingletonSupplier.of(() -> registry.getIfUnique(() -> ObservationRegistry.NOOP)));
    }

    @Configuration(proxyBeanMethods = false)
    @ConditionalOnClass(DataSourceUtils.class)
    @ConditionalOnMissingBean(JobStore.class)
    static class OutboxConfiguration {
        @Bean
        @ConditionalOnMissingBean
        Outbox disqueOutbox(DisqueProperties properties) {
            return properties.outbox().schema() == null
                    ? new Outbox()
                    : new Outbox(properties.outbox().schema());
        }

        @Bean
        SpringTransactions disqueTransactions(
                Outbox outbox,
                ObjectProvider<DataSource> database,
                ObjectProvider<OutboxSender> sender,
                ObjectProvider<ConfigurableTransactionManager> managers) {
            return new SpringTransactions(outbox, database, sender, managers);
        }

        @Bean
        @ConditionalOnSingleCandidate(DataSource.class)
        @ConditionalOnBooleanProperty(name = "disque.outbox.send", matchIfMissing = true)
        OutboxSender disqueOutboxSender(Jobs jobs, Outbox outbox, DataSource database, DisqueProperties properties) {
            return new OutboxSender(jobs, outbox, database, properties.outbox().poll());
        }

        @Bean
        Background disqueOutboxService(ObjectProvider<OutboxSender> sender) {
            return new Background(
                    SENDER_PHASE,
                    () -> sender.ifAvailable(OutboxSender::start),
                    () -> sender.ifAvailable(OutboxSender::close));
        }
    }

    @Configuration(proxyBeanMethods = false)
    @ConditionalOnClass(MeterBinder.class)
    static class MetricsConfiguration {
        @Bean
        MeterBinder disqueMetrics(Worker worker, ObjectProvider<OutboxSender> senders) {
            return registry -> {
                Gauge.builder("disque.worker.jobs.running", worker, Worker::runningJobs)
                        .register(registry);
                senders.ifAvailable(sender -> {
                    TimeGauge.builder(
                                    "disque.worker.outbox.oldest.row.age",
                                    () -> sender.oldestRowAge().toMillis(),
                                    TimeUnit.MILLISECONDS)
                            .register(registry);
                    TimeGauge.builder(
                                    "disque.worker.outbox.last.check.age",
                                    () -> sender.lastCheckAge().toMillis(),
                                    TimeUnit.MILLISECONDS)
                            .register(registry);
                });
            };
        }
    }

    @Configuration(proxyBeanMethods = false)
    @ConditionalOnClass(HealthIndicator.class)
    @ConditionalOnMissingBean(JobStore.class)
    static class HealthConfiguration {
        @Bean
        @ConditionalOnEnabledHealthIndicator("disque")
        HealthIndicator disqueHealthIndicator(Jobs jobs, Worker worker) {
            return () -> {
                try {
                    Jobs.Members members = jobs.members();
                    String trouble = worker.trouble();
                    return (trouble == null ? Health.up() : Health.down().withDetail("error", trouble))
                            .withDetail("nodes", members.known())
                            .withDetail("reachableNodes", members.reachable())
                            .withDetail("runningJobs", worker.runningJobs())
                            .build();
                } catch (DisqueException failure) {
                    return Health.down(failure).build();
                }
            };
        }
    }
}
