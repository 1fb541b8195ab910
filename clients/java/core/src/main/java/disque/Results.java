package disque;

import static java.nio.charset.StandardCharsets.UTF_8;

import java.lang.reflect.Type;
import org.slf4j.Logger;
import org.slf4j.LoggerFactory;
import tools.jackson.core.JacksonException;

/** Converts between a task's result and the text that the server stores. */
final class Results {
    private static final String NO_RESULT = "$disque.no-result ";
    private static final int LONGEST = 64 * 1024;
    private static final Logger LOG = LoggerFactory.getLogger(Worker.class);

    private Results() {}

    /** Never fails, because the task has succeeded and must not run again. */
    static String write(JobContext job, Object result, Json.Use use) {
        String reason;
        try {
            String json = Json.write(result, use);
            if (json.length() < LONGEST / 3 || json.getBytes(UTF_8).length <= LONGEST) {
                return json;
            }
            reason = "it has more than 64 KiB. Store it elsewhere, and return its location";
        } catch (RuntimeException | StackOverflowError failure) {
            reason = "it is not JSON: " + failure.toString().lines().findFirst().orElse("");
        }
        LOG.warn("the result of job {} of {} is not stored: {}", job.id(), job.queue(), reason);
        return NO_RESULT + reason;
    }

    static <R> R read(String id, String text, Type type) {
        if (text == null) {
            return null;
        }
        if (text.startsWith(NO_RESULT)) {
            throw new NoResultException(
                    "the result of job " + id + " was not stored: " + text.substring(NO_RESULT.length()), null);
        }
        try {
            return Json.read(text, type, false);
        } catch (JacksonException unfit) {
            throw new NoResultException("the result of job " + id + " does not fit: " + unfit.getMessage(), unfit);
        }
    }
}
