import com.google.gson.Gson;
import java.util.Map;
import java.util.Scanner;

/** Adds a job for each address on standard input. */
public final class Producer {
    public static void main(String[] args) throws Exception {
        try (var disque = new Connection(); var lines = new Scanner(System.in)) {
            while (lines.hasNextLine()) {
                var to = lines.nextLine();
                var body = new Gson().toJson(Map.of("to", to));
                // The key makes a resend return the first job's ID. The window keeps the key after that job has finished.
                var id = disque.call("ADDJOB", "emails", body, 2000, "DEDUP", "welcome:" + to, "WINDOW", "2m");
                System.out.println("added " + id + " for " + to);
            }
        }
    }
}
