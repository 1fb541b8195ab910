package example;

import java.util.List;
import org.springframework.boot.SpringApplication;
import org.springframework.boot.autoconfigure.SpringBootApplication;
import org.springframework.web.bind.annotation.PostMapping;
import org.springframework.web.bind.annotation.RequestBody;
import org.springframework.web.bind.annotation.RestController;

/** The application of ../sentinel/test_spring.py. It sends each posted command through the guide's class Disque. */
@SpringBootApplication
@RestController
public class Application {
    record Reply(Object reply) {}

    private final Disque disque;

    Application(Disque disque) {
        this.disque = disque;
    }

    @PostMapping("/call")
    Reply call(@RequestBody List<String> words) {
        return new Reply(disque.call(words.get(0), words.stream().skip(1).toArray(String[]::new)));
    }

    public static void main(String[] args) {
        SpringApplication.run(Application.class, args);
    }
}
