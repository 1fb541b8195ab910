package example;

import jakarta.annotation.PostConstruct;
import jakarta.annotation.PreDestroy;
import java.util.List;
import java.util.concurrent.locks.LockSupport;
import org.slf4j.LoggerFactory;
import org.springframework.stereotype.Component;

/** Calls the bean Mailer for each job of the queue emails. In a deploy, it finishes and acknowledges its job. */
@Component
public class MailWorker {
    private final Disque disque;
    private final Mailer mailer;
    private final Thread thread = new Thread(this::work);
    private volatile boolean isStopping;

    public MailWorker(Disque disque, Mailer mailer) {
        this.disque = disque;
        this.mailer = mailer;
    }

    @PostConstruct
    void start() {
        thread.start();
    }

    @PreDestroy
    void stop() throws InterruptedException {
        isStopping = true;
        thread.join();
    }

    private void work() {
        while (!isStopping) {
            try {
                var reply = disque.call("GETJOB", "TIMEOUT", 1000, "LEASE", 60, "WITHTOKEN", "FROM", "emails");
                if (reply instanceof List<?> jobs && jobs.get(0) instanceof List<?> job) {
                    run(job.get(1), (String) job.get(2), job.get(4));
                }
            } catch (RuntimeException error) {
                // A job that was not reported runs again after its lease.
                LoggerFactory.getLogger(getClass()).warn("a command to disque has failed", error);
                LockSupport.parkNanos(1_000_000_000);
            }
        }
    }

    private void run(Object id, String body, Object token) {
        if (body.startsWith("{\"$after\":")) {
            disque.call("NACK", id, "TOKEN", token, "DEAD", "REASON", "only a package can run this body");
            return;
        }
        try {
            mailer.send(body);
        } catch (Throwable error) {
            // An Error would otherwise end the worker's thread, while the application stays up.
            disque.call("NACK", id, "TOKEN", token, "REASON", error);
            return;
        }
        disque.call("ACKJOB", id, "TOKEN", token);
    }
}
