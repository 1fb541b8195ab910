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
                // For two minutes, a resend with the same token returns the first job's ID, and adds no second job.
                var id = disque.call("ADDJOB", "emails", body, 2000, "ONCE", UUID.randomUUID());
                System.out.println("added " + id + " for " + to);
            }
        }
    }
}
