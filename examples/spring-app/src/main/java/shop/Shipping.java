package shop;

import disque.GiveUpException;
import disque.Returns;
import disque.Task;
import disque.spring.OnFinalFailure;
import disque.spring.Recurring;
import disque.spring.TaskHandler;
import org.slf4j.Logger;
import org.slf4j.LoggerFactory;
import org.springframework.jdbc.core.simple.JdbcClient;
import org.springframework.stereotype.Service;

@Service
record Shipping(JdbcClient database) {
    private static final Logger LOG = LoggerFactory.getLogger(Shipping.class);

    @Task(name = "ship", maxAttempts = 10, lease = "10s")
    record Ship(long order) {}

    @Task(name = "quote", lease = "10s")
    record Quote(String item) implements Returns<Integer> {}

    /** Is safe to repeat, as every task must be. */
    @TaskHandler(concurrency = 8, timeLimit = "1m")
    void ship(Ship task) throws InterruptedException {
        String item = database.sql("SELECT item FROM orders WHERE id = ?")
                .param(task.order())
                .query(String.class)
                .single();
        if (item.equals("piano")) {
            throw new GiveUpException("no carrier takes a piano");
        }
        Thread.sleep(100); // Call your carrier here.
        mark(task, "shipped");
    }

    @OnFinalFailure
    void refund(Ship task, Throwable error) {
        mark(task, "refunded");
    }

    @TaskHandler
    int quote(Quote task) {
        return 100 * task.item().length();
    }

    @Recurring(name = "report", cron = "${shop.report}", zone = "Europe/Berlin")
    void report() {
        LOG.info(
                "{} orders are shipped",
                database.sql("SELECT count(*) FROM orders WHERE state = 'shipped'")
                        .query(Long.class)
                        .single());
    }

    private void mark(Ship task, String state) {
        database.sql("UPDATE orders SET state = ? WHERE id = ?")
                .params(state, task.order())
                .update();
    }
}
