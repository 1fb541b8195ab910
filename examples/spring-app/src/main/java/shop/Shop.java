package shop;

import org.springframework.boot.SpringApplication;
import org.springframework.boot.autoconfigure.SpringBootApplication;

/** A shop that ships its orders in the background. */
@SpringBootApplication
public class Shop {
    static void main(String[] arguments) {
        SpringApplication.run(Shop.class, arguments);
    }
}
