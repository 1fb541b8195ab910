package example;

import java.util.List;
import org.springframework.boot.SpringApplication;
import org.springframework.boot.autoconfigure.SpringBootApplication;
import org.springframework.data.redis.connection.lettuce.LettuceConnectionFactory;
import org.springframework.stereotype.Component;
import org.springframework.web.bind.annotation.GetMapping;
import org.springframework.web.bind.annotation.PostMapping;
import org.springframework.web.bind.annotation.RequestBody;
import org.springframework.web.bind.annotation.RestController;

/** The application of ../sentinel/test_spring.py. It sends each posted command through the class Disque. */
@SpringBootApplication
@RestController
public class Application {
    record Reply(Object reply) {}

    private final Disque disque;
    private final LettuceConnectionFactory redis;

    Application(Disque disque, LettuceConnectionFactory redis) {
        this.disque = disque;
        this.redis = redis;
    }

    @GetMapping("/redis")
    Reply hostOfOwnRedis() {
        return new Reply(redis.isRedisSentinelAware() ? null : redis.getHostName());
    }

    @PostMapping("/call")
    Reply call(@RequestBody List<String> words) {
        return new Reply(disque.call(words.get(0), words.stream().skip(1).toArray()));
    }

    public static void main(String[] args) {
        SpringApplication.run(Application.class, args);
    }
}

/** The bean that MailWorker calls. A job that waits ends once Spring has stopped its own connection factory. */
@Component
record Mailer(LettuceConnectionFactory redis) {
    void send(String body) throws Exception {
        System.out.println("sending " + body);
        if (body.equals("fail")) {
            throw new Exception("the mail server is down");
        }
        if (body.equals("bug")) {
            throw new AssertionError("this is not implemented");
        }
        while (redis.isRunning()) {
            Thread.sleep(20);
        }
    }
}
