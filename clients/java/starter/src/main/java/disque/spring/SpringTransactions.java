package disque.spring;

import disque.NewJob;
import disque.Outbox;
import disque.OutboxSender;
import disque.Transactions;
import java.sql.Connection;
import java.sql.SQLException;
import java.util.List;
import javax.sql.DataSource;
import org.springframework.beans.factory.ObjectProvider;
import org.springframework.beans.factory.SmartInitializingSingleton;
import org.springframework.jdbc.datasource.DataSourceUtils;
import org.springframework.transaction.ConfigurableTransactionManager;
import org.springframework.transaction.TransactionExecution;
import org.springframework.transaction.TransactionExecutionListener;
import org.springframework.transaction.support.TransactionSynchronization;
import org.springframework.transaction.support.TransactionSynchronizationManager;

/** Puts the jobs that are enqueued in a Spring transaction into the outbox, on that transaction's connection. */
final class SpringTransactions implements Transactions, TransactionExecutionListener, SmartInitializingSingleton {
    private static final String REMEDY = ". To add the job whatever becomes of the transaction, use jobs.immediately()";

    private final Outbox outbox;
    private final ObjectProvider<DataSource> database;
    private final ObjectProvider<OutboxSender> sender;
    private final ObjectProvider<ConfigurableTransactionManager> managers;

    SpringTransactions(
            Outbox outbox,
            ObjectProvider<DataSource> database,
            ObjectProvider<OutboxSender> sender,
            ObjectProvider<ConfigurableTransactionManager> managers) {
        this.outbox = outbox;
        this.database = database;
        this.sender = sender;
        this.managers = managers;
    }

    @Override
    public void afterSingletonsInstantiated() {
        managers.stream()
                .filter(each -> !each.getTransactionExecutionListeners().contains(this))
                .forEach(each -> each.addListener(this));
    }

    @Override
    public void afterBegin(TransactionExecution transaction, Throwable failure) {
        if (failure == null && TransactionSynchronizationManager.isSynchronizationActive()) {
            watch();
        }
    }

    @Override
    public boolean enlist(List<NewJob> jobs) {
        // During the callbacks that follow a commit, Spring still calls the transaction active. A row would be lost.
        if (!TransactionSynchronizationManager.isActualTransactionActive()
                || !TransactionSynchronizationManager.isSynchronizationActive()
                || watch().isCommitted) {
            return false;
        }
        if (TransactionSynchronizationManager.isCurrentTransactionReadOnly()) {
            throw new IllegalStateException("a read-only transaction cannot write to the outbox" + REMEDY);
        }
        DataSource source = database.getIfUnique();
        if (source == null || !TransactionSynchronizationManager.hasResource(source)) {
            throw foreignTransaction();
        }
        Connection connection = DataSourceUtils.getConnection(source);
        try {
            if (connection.getAutoCommit()) {
                throw foreignTransaction();
            }
            outbox.insert(connection, jobs);
        } catch (SQLException failure) {
            throw new IllegalStateException("the transaction's connection has failed", failure);
        } finally {
            DataSourceUtils.releaseConnection(connection, source);
        }
        watch().hasRows = true;
        return true;
    }

    private static IllegalStateException foreignTransaction() {
        return new IllegalStateException(
                "the outbox needs a JDBC or JPA transaction on the primary DataSource" + REMEDY);
    }

    private Watch watch() {
        for (TransactionSynchronization each : TransactionSynchronizationManager.getSynchronizations()) {
            if (each instanceof Watch watch && watch.owner() == this) {
                return watch;
            }
        }
        var watch = new Watch();
        TransactionSynchronizationManager.registerSynchronization(watch);
        return watch;
    }

    /** Learns of a transaction's commit before the application's callbacks do. */
    private final class Watch implements TransactionSynchronization {
        private boolean isCommitted;
        private boolean hasRows;

        SpringTransactions owner() {
            return SpringTransactions.this;
        }

        @Override
        public int getOrder() {
            return HIGHEST_PRECEDENCE;
        }

        @Override
        public void afterCommit() {
            isCommitted = true;
            if (hasRows) {
                sender.ifAvailable(OutboxSender::wake);
            }
        }
    }
}
