package shop;

import disque.Jobs;
import java.time.Duration;
import java.util.concurrent.TimeoutException;
import org.springframework.http.HttpStatus;
import org.springframework.jdbc.core.simple.JdbcClient;
import org.springframework.transaction.annotation.Transactional;
import org.springframework.web.bind.annotation.GetMapping;
import org.springframework.web.bind.annotation.PathVariable;
import org.springframework.web.bind.annotation.PostMapping;
import org.springframework.web.bind.annotation.RequestParam;
import org.springframework.web.bind.annotation.RestController;
import org.springframework.web.server.ResponseStatusException;

@RestController
class Orders {
    private final JdbcClient database;
    private final Jobs jobs;

    Orders(JdbcClient database, Jobs jobs) {
        this.database = database;
        this.jobs = jobs;
    }

    /** The job runs if, and only if, the order is saved. */
    @PostMapping("/orders")
    @Transactional
    public long place(@RequestParam String item) {
        long order = database.sql("INSERT INTO orders (item) VALUES (?) RETURNING id")
                .param(item)
                .query(Long.class)
                .single();
        jobs.enqueue(new Shipping.Ship(order));
        if (item.equals("unicorn")) {
            throw new ResponseStatusException(HttpStatus.CONFLICT, "sold out");
        }
        return order;
    }

    @GetMapping("/orders/{order}")
    public String state(@PathVariable long order) {
        return database.sql("SELECT state FROM orders WHERE id = ?")
                .param(order)
                .query(String.class)
                .optional()
                .orElseThrow(() -> new ResponseStatusException(HttpStatus.NOT_FOUND));
    }

    /** Outside a transaction, the job goes straight to the cluster, and has a handle. */
    @PostMapping("/quotes")
    public String askForQuote(@RequestParam String item) {
        return jobs.enqueue(new Shipping.Quote(item)).id();
    }

    @GetMapping("/quotes/{id}")
    public int quote(@PathVariable String id) {
        try {
            return jobs.find(Shipping.Quote.class, id).result(Duration.ofSeconds(5));
        } catch (TimeoutException late) {
            throw new ResponseStatusException(HttpStatus.GATEWAY_TIMEOUT, "ask again", late);
        }
    }
}
