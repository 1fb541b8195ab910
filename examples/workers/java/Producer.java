import com.google.gson.Gson;
import java.util.Map;
import java.util.Scanner;
import java.util.UUID;

/** Adds a job for each address on standard input. */
public final class Producer {
    public static void main(String[] args) throws Exception {
        try (var disque = new Connection(); var lines = new Scanner(System.in)) {
            while (lines.hasNextLine()) {
                var to = lines.nextLine();
                var body = new Gson().toJson(Map.of("to", to));
                // The key names this one enqueue, so a resend adds no second job. The window keeps it after the job has finished.
                var id = disque.call("ADDJOB", "emails", body, 2000, "DEDUP", UUID.randomUUID(), "WINDOW", "2m");
                System.out.println("added " + id + " for " + to);
            }
        }
    }
}
